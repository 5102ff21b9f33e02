# shellcheck shell=bash
# Selects the tests that cover changed files, with the table in tests/coverage.txt. Source this file after stages.sh and packets.sh.
: "${results:?}"

# note_changes COMMIT: notes what covers the files that have changed since this commit.
note_changes() {
    git rev-parse --quiet --verify "$1^{commit}" >/dev/null || die "--changed: git knows no commit $1"
    { git diff --name-only --no-renames "$1" -- && git ls-files --others --exclude-standard; } >"$results/changed"
    local file
    while IFS= read -r file; do coverage_of "$file"; done <"$results/changed" | sort -u >"$results/coverage"
    say "changed files: $(wc -l <"$results/changed"); tests besides those on this machine: $(paste -sd ' ' "$results/coverage")"
}

# coverage_of FILE: prints the words of the first line of the table that matches, one in each line.
coverage_of() {
    local module
    # A file with packet tests covers itself. If it also has functions for other files, the table adds their users. All seeds of the
    # campaign would take too long.
    if [[ $1 = tests/lab/*.rs && $1 != tests/lab/campaign* ]] && grep -qsF '#[test]' "$1"; then
        module=${1#tests/lab/}
        module=${module%.rs}
        echo "${module//\//::}::"
        grep -qF 'pub(' "$1" || return 0
    fi
    FILE=$(module_path "$1") awk '/^[^#]/ && ENVIRON["FILE"] ~ "^(" $1 ")" { for (i = 2; i <= NF; i++) print $i; exit }' tests/coverage.txt
}

# module_path FILE: prints the path by which the table knows a file. That is its module in the library for the crates that it re-exports.
module_path() {
    sed -E 's,^crates/balancer/src/,src/,; s,^crates/(alert|cluster|doctor|kernel|model|status|support)/src/,src/\1/,' <<<"$1"
}

# is_covered_by STAGE: whether the table names this stage for a changed file.
is_covered_by() { grep -qxF "@$1" "$results/coverage"; }

# covering_tests: prints the filter for the packet tests that cover the changes, or nothing.
covering_tests() {
    local word
    while read -r word; do
        case $word in
        @core) echo "$CORE" ;;
        @*) ;;
        *) filter_for "$word" ;;
        esac
    done <"$results/coverage" | paste -sd +
}

# filter_for WORD: prints the filter for a word of the table.
filter_for() {
    case $1 in
    kernel::) echo 'test(/(^|::)tests::kernel::/) + binary_id(lvsd-ipvs::kernel)' ;;
    *) echo "test(/^$1/)" ;;
    esac
}

# check_coverage_table: fails if a test was renamed or removed, but not in the table.
check_coverage_table() {
    local names word
    names=$(list_tests 'all()') || return 1
    while read -r word; do
        # `kernel::` is no beginning of a name, but stands for the filter of `filter_for`.
        if [ "$word" = kernel:: ] && has_tests "$(filter_for "$word")" </dev/null; then continue; fi
        grep -q "^$word" <<<"$names" || die "tests/coverage.txt: the name of no packet test begins with $word; write the new name there"
    done < <(awk '/^[^#]/ { for (i = 2; i <= NF; i++) if ($i !~ /^@/) print $i }' tests/coverage.txt | sort -u)
}
