# shellcheck shell=bash
# Extracts the commands of documents, and runs those of a guide on the machines of machines.sh. Running them needs checks.sh.
#
# A guide's `sh` block begins with `# on MACHINE [and MACHINE]`. Its commands must succeed, unless the last one has the comment
# `# exit status N`. A `text` block after it has the output, which compare-output compares.

# split_blocks FILE DIRECTORY [TEXT]: writes each `sh` block, or each one after this text, to DIRECTORY/LINE.sh, and the `text` blocks that
# follow it to LINE.text. Prints these line numbers.
split_blocks() {
    mkdir -p "$2"
    awk -v directory="$2" -v text="${3:-}" '
        text == "" || index($0, text) { found = 1 }
        /^```$/ { file = "" }
        file { print >file }
        found && /^```sh$/ { block = directory "/" NR; file = block ".sh"; print NR }
        block && /^```text$/ { file = block ".text" }' "$1"
}

# open_guide FILE: selects the guide for follow_guide.
open_guide() {
    guide=$1 blocks=${work:?}/blocks/${1##*/}
    split_blocks "$guide" "$blocks" >"$work/lines"
    mapfile -t pending <"$work/lines"
}

# follow_guide [HEADING]: runs the remaining blocks before this heading, or all of them.
follow_guide() {
    local end='' line names name run
    [ $# = 0 ] || end=$(grep -n -m 1 "^##.* $1" "$guide") || fail "$guide has the heading $1"
    for line in "${pending[@]}"; do
        [ -z "$end" ] || [ "$line" -lt "${end%%:*}" ] || break
        pending=("${pending[@]:1}")
        read -r names <"$blocks/$line.sh"
        [[ $names = '# on '* ]] || fail "$guide:$line names its machine"
        names=${names#'# on '} run=check
        names=${names#a }
        # A reader, too, repeats these commands until the cluster has reached the state.
        grep -qvE '^(#|lvsd (status|doctor|explain|connections))' "$blocks/$line.sh" || run=wait_for
        for name in ${names/ and / }; do
            $run "$guide:$line on $name" run_block "$name" "$blocks/$line"
            [ -z "${LVSD_GUIDE_OUTPUT:-}" ] || cat "$work/output"
        done
    done
}

# run_block MACHINE BLOCK: types the commands, and compares their exit status and output.
run_block() {
    local text expected=0 status=0 role=0
    text=$(<"$2.sh")
    [[ ! $text =~ '# exit status '([0-9]+) ]] || expected=${BASH_REMATCH[1]}
    [[ $text != *--witness* ]] || role=1
    text=${text/TOKEN/${tokens[role]:-}}
    case $1:$text in
    client:*) ip netns exec client chroot /mnt bash -ec "$text" ;;
    # This command asks its question only on a terminal.
    *'lvsd cluster init'*) in_machine "$1" env NO_COLOR=1 script --quiet --return --command "$text" /dev/null <<<yes ;;
    # A reader sees the layout for terminals.
    *$'\nlvsd status'*) in_machine "$1" env NO_COLOR=1 script --quiet --return --command "$text" /dev/null </dev/null ;;
    *) in_machine "$1" bash -ec "cd; $text" ;;
    esac >"$2.real" 2>&1 || status=$?
    cat "$2.real"
    [[ $text != *'lvsd cluster init'* ]] || mapfile -t tokens < <(tr -d '\r' <"$2.real" | awk '/^ *lvsd cluster join / { print $5 }')
    [ $status = "$expected" ] || { echo "the exit status is $status instead of $expected"; return 1; }
    [ ! -e "$2.text" ] || perl scripts/guest/compare-output "$2.text" "$2.real"
}

# guides_have COMMANDS: whether each of these lines, without its comment, is in a guide that was opened.
guides_have() {
    local bare='s/ *#.*//; /^$/d'
    [ -n "$1" ] && ! sed "$bare" <<<"$1" | grep -vxFf <(sed "$bare" "$work"/blocks/*/*.sh)
}
