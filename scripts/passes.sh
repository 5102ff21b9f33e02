# shellcheck shell=bash
# Records the parts of `scripts/test --long` that have passed, so that a later run can skip them. Source this file after parts.sh.
: "${results:?}"

# For each part that has passed, this directory has a file with the `tree_hash` of that run.
PASSES=target/passed-parts

# tested_files: lists the files of the project in a fixed order. It omits the lock file of the fuzz targets, which cargo rewrites during
# the last part whenever the dependencies of lvsd have changed. That would make all records useless.
tested_files() { project_files | grep -vxF tests/fuzz/Cargo.lock | LC_ALL=C sort; }

# tree_hash: prints a hash of the names, modes and contents of the project's files. It includes the variables that change what a part
# tests, so that a run with fewer steps or another kernel does not count for the usual one.
tree_hash() {
    {
        tested_files |
            tar --create --file - --format gnu --mtime @0 --owner 0 --group 0 --numeric-owner --verbatim-files-from --files-from - &&
            printf '%s\n' "${LVSD_LAB_KERNEL:-}" "${LVSD_LAB_NFT:-}" "${LVSD_CAMPAIGN_RELEASE:-}" "${LVSD_CAMPAIGN_STEPS:-}"
    } | sha256sum | cut -d ' ' -f 1
}

# file_times: prints when each file of the project was last written. Unlike the hash, this shows a change that was undone.
file_times() { tested_files | xargs -d '\n' stat --format '%.9Y %n' --; }

# note_tree: notes the files that this run tests. Call it before the build, since all parts test the programs of that build.
note_tree() {
    file_times >"$results/file-times"
    tested_tree=$(tree_hash)
}

# tree_change: prints what has changed since `note_tree`, or nothing.
tree_change() {
    local file
    file=$(diff "$results/file-times" <(file_times) | sed -n 's/^[<>] [^ ]* //p' | sed -n 1p) || true
    [ -n "$file" ] || [ "$(tree_hash)" = "$tested_tree" ] || file="a file"
    echo "$file"
}

# has_passed PART: whether a part has passed with the files that this run tests.
has_passed() { grep -qsxF "$tested_tree" "$PASSES/$1"; }

# run_and_record PART: runs a part, and records it if all its stages pass and no file has changed during this run.
run_and_record() {
    local failed changed
    # A former pass must not hide that the part fails now.
    rm -f "$PASSES/$1"
    failed=$(failed_stages)
    run_part "$1"
    [ "$(failed_stages)" = "$failed" ] || return 0
    changed=$(tree_change)
    if [ -z "$changed" ]; then
        mkdir -p $PASSES
        echo "$tested_tree" >"$PASSES/$1"
    else
        say "the part $1 is not recorded, since $changed has changed during this run"
        add_remark "not recorded" "part $1: $changed has changed during this run"
    fi
}
