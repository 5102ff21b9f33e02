# shellcheck shell=bash
# Stages of a test run, and their summary. The other stages run even if one fails. Source this file after common.sh.
results=$(mktemp -d)
touch "$results/summary"
background=()
trap clean_up EXIT

clean_up() {
    local job
    for job in $(jobs -p); do end_processes "$job"; done
    rm -rf "$results"
}

# stage NAME MINUTES BUDGET COMMAND: runs a line of bash, and adds its result to the summary. MINUTES is its usual time on a new machine
# with two processors, beside the other stages. BUDGET is the processor time that it should not exceed there, in seconds.
stage() (
    start=$SECONDS result=ok times=$results/times.$BASHPID remark=''
    long_step "$1" "$2" run_line "$4" || result=FAILED
    # The second line has the processor time of all child processes.
    times >"$times"
    processor=$(awk -F '[ms ]+' 'NR == 2 { printf "%d", 60 * ($1 + $3) + $2 + $4 }' "$times")
    [ "$processor" -le "$3" ] || remark=' (over its budget)'
    # Functions print themselves how to repeat what failed.
    [ $result = ok ] || [[ $(type -t "${4%% *}") = function || $4 = *core_tests ]] || remark+="; repeat it with: $4"
    printf '%-6s %5d s %7d s %5d s  %s\n' $result $((SECONDS - start)) "$processor" "$3" "$1$remark" >>"$results/summary"
)

# run_line COMMAND: runs a line of bash. In the background, its output goes to a file, and `terminal` is the descriptor for messages that
# cannot wait.
run_line() (
    # shellcheck disable=SC2034 # for apt_get
    [ -z "${stage_output:-}" ] || exec {terminal}>&2 >"$stage_output" 2>&1
    eval "$1"
)

# meanwhile STAGE...: runs a stage in the background. `finish_background` prints its output.
meanwhile() {
    stage_output=$results/output.${#background[@]} stage "$@" &
    background+=($!)
}

# finish_background: waits for the stages in the background.
finish_background() {
    local index
    for index in "${!background[@]}"; do
        wait "${background[index]}" || echo "FAILED a stage in the background ended early" >>"$results/summary"
        cat "$results/output.$index"
    done
    background=()
}

# note_failed_checks COMMAND...: runs a test that uses scripts/guest/checks.sh. For the summary, it notes each failed check with the start of its
# output, or else the last lines of the test.
note_failed_checks() {
    local log=$results/checks.$BASHPID
    "$@" 2>&1 | tee "$log" && return
    {
        { grep -a -A 6 '^FAILED ' "$log" || tail -n 6 "$log"; } | cut -c 1-200
        echo "failed; repeat it with: $*"
    } >>"$results/failures"
    return 1
}

has_failed() { [ "$(failed_stages)" != 0 ]; }

# failed_stages: prints how many stages have failed so far.
failed_stages() { grep -c '^FAILED' "$results/summary" || true; }

# add_remark RESULT TEXT: adds a line without times to the summary.
add_remark() { printf '%-32s  %s\n' "$1" "$2" >>"$results/summary"; }

# print_statistics: adds up what the seeds of the campaign have counted. Other lines, such as those of the recipes, stay as they are.
print_statistics() {
    say "what the tests have counted"
    awk '$1 == "exemption" { $3 = harmed[$2] += $3; $5 = covered[$2] += $5 }
        $1 == "impact" { for (i = 3; i <= 5; i += 2) $i = longest[$2, i] = $i > longest[$2, i] + 0 ? $i : longest[$2, i] + 0 }
        $1 == "exemption" || $1 == "impact" { lines[$1, $2] = $0; next }
        { print }
        END { for (key in lines) print lines[key] }' "$results/statistics" | sort
}

# summary [MINUTES]: prints the packet tests that took longest, all results, the time of the run beside this budget, and the failed
# tests. Fails if a stage failed, and never because of time.
summary() {
    finish_background
    if [ -s "$results/durations" ]; then
        say "the slowest packet tests"
        # `head` would end before `sort` has written all.
        sort -rn "$results/durations" | sed -n 1,10p
    fi
    [ ! -s "$results/statistics" ] || print_statistics
    say "summary"
    printf '%-6s %7s %9s %7s\n' '' time processor budget
    cat "$results/summary"
    printf 'in all %d min %d s%s\n' $((SECONDS / 60)) $((SECONDS % 60)) "${1:+; the budget is $1 min on a new machine with two processors}"
    if [ -s "$results/failures" ]; then
        say "failures"
        # nextest prints each message twice.
        awk '!seen[$0]++' "$results/failures"
    fi
    ! has_failed
}
