# shellcheck shell=bash
# Compares the libraries of lvsd with RustSec's advisories. A static program gets no fixes from a distribution. Source this file.

# check_advisories: fails if a library has a known vulnerability. Otherwise it prints a sentence for the notes of the release.
# LVSD_ADVISORIES names another git repository with the database, such as a copy on this machine.
check_advisories() (
    address=${LVSD_ADVISORIES:-https://github.com/RustSec/advisory-db.git}
    database=$(mktemp -d)
    trap 'rm -rf "$database"' EXIT
    if ! GIT_TERMINAL_PROMPT=0 timeout 300 git clone --quiet --depth 1 "$address" "$database" >&2; then
        echo "**The libraries of this release were NOT checked for known vulnerabilities,** because RustSec's database could not be fetched."
        exit 0
    fi
    need_unoptimised_tool cargo-audit@0.23.0 4 >&2 || exit 1
    cargo audit --no-fetch --stale --db "$database" >&2 ||
        die "the libraries have not passed \`cargo audit\`; update them, or ignore an advisory in .cargo/audit.toml, with the reason"
    echo "The libraries of this release have passed \`cargo audit\` with RustSec's database of $(git -C "$database" log -1 --format=%cs)."
)
