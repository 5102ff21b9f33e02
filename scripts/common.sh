# shellcheck shell=bash
# Functions for all scripts. Source this file first; it changes to the top directory of the repository.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# Debian's default for users omits these.
export PATH=$PATH:/usr/sbin:/sbin

CACHES=${LVSD_LAB_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/lvsd-lab}

# Cargo unites the features of the selected packages, so the demo and all tests select the same packages to share their libraries. The
# simulation needs a feature that disables guards.
# shellcheck disable=SC2034 # for the scripts that source this file
PACKAGES=(--workspace --exclude lvsd-simulation --exclude lvsd-benches)

say() { printf '== %s\n' "$*" >&2; }

die() {
    printf '%s: %s\n' "${0##*/}" "$*" >&2
    exit 1
}

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# end_processes PROCESS: ends a process and all that it has started. Ctrl-C does not reach those in the background.
end_processes() {
    local child
    for child in $(pgrep -P "$1"); do end_processes "$child"; done
    kill "$1" 2>/dev/null || true
}

# long_step TEXT MINUTES COMMAND...: runs a command that usually takes so long on a new machine with two processors, and prints every minute
# that it still runs.
long_step() {
    local reporter status
    say "$1 (usually up to $2 min)"
    exec {reporter}> >(report_progress "$1" "$2")
    "${@:3}"
    status=$?
    echo >&"$reporter"
    exec {reporter}>&-
    return $status
}

# report_progress TEXT MINUTES: ends with the first line of its input, or with the end of its input.
report_progress() {
    local minutes=0 status
    while true; do
        status=0
        read -r -t 60 || status=$?
        # The status of a timeout is above 128.
        [ $status -gt 128 ] || return 0
        printf '   %s: %d min so far, usually up to %d\n' "$1" $((++minutes)) "$2" >&2
    done
}

# Automatic updates can hold apt's locks for a long time after the first start of a machine. In seconds.
APT_LOCK_TIMEOUT=1800

# apt_get ARGUMENT...: runs apt-get as root when no other process has its locks. Prints its output only if it fails.
apt_get() {
    local output limit=$((SECONDS + APT_LOCK_TIMEOUT)) holder former=''
    # apt waits only for the locks of dpkg, and not for those of its lists and downloads. After a short timeout, the user learns why.
    until output=$(as_root env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=5 "$@" 2>&1); do
        holder=$(sed -n 's/.*: Could not get lock //p' <<<"$output" | sed -n 1p)
        if [ -z "$holder" ] || [ $SECONDS -ge $limit ]; then
            tail -n 20 <<<"$output" >&2
            return 1
        fi
        [ "$holder" = "$former" ] || say "waiting up to $((APT_LOCK_TIMEOUT / 60)) min for apt's lock $holder" 2>&"${terminal:-2}"
        former=$holder
        sleep 2
    done
}

# update_lists: updates apt's lists. A source of this machine that has nothing to do with lvsd may fail.
update_lists() { apt_get update || true; }

missing_packages() {
    local package
    for package in "$@"; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || echo "$package"
    done
}

# need_packages PACKAGE...: installs missing Debian packages, without starting or enabling their services.
need_packages() {
    local missing
    mapfile -t missing < <(missing_packages "$@")
    [ ${#missing[@]} -gt 0 ] || return 0
    command -v apt-get >/dev/null || die "these Debian packages are missing: ${missing[*]}"
    long_step "installing ${missing[*]}" 1 install_packages "${missing[@]}" || die "apt could not install ${missing[*]}"
}

# install_packages PACKAGE...: keeps services from starting with Debian's policy file, unless this machine has its own.
install_packages() (
    policy=/usr/sbin/policy-rc.d hooks=()
    # Stages run side by side, and must not take the policy file of another stage for that of this machine.
    mkdir -p "$CACHES" && exec 7>"$CACHES/packages" && flock 7 || exit 1
    if [ ! -e $policy ]; then
        trap 'as_root rm -f $policy' EXIT
        # The file exists only while apt has its lock, since it would also affect an automatic update.
        hooks=(-o "DPkg::Pre-Invoke::=printf '#!/bin/sh\nexit 101\n' >$policy && chmod 755 $policy" -o "DPkg::Post-Invoke::=rm $policy")
    fi
    update_lists
    # The line of an upgrade has the installed version in brackets after the name.
    added=$(LC_ALL=C apt-get --simulate install --no-install-recommends "$@" | sed -n 's/^Inst \([^ ]*\) (.*/\1/p') || exit 1
    status=0
    apt_get "${hooks[@]}" install -y --no-install-recommends "$@" || status=1
    for package in $added; do disable_services "$package"; done
    exit $status
)

# disable_services PACKAGE: keeps the services of a package from starting at the next boot.
disable_services() {
    local file
    for file in $(dpkg-query --listfiles "$1" 2>/dev/null | grep -E '^(/etc/init\.d|(/usr)?/lib/systemd/system)/[^/@]+$'); do
        case $file in
        /etc/*) ! compgen -G "/etc/rc?.d/S??${file##*/}" >/dev/null || disable_init_script "${file##*/}" ;;
        *) [ "$(systemctl is-enabled "${file##*/}" 2>/dev/null)" != enabled ] || as_root systemctl --quiet disable "${file##*/}" ;;
        esac || say "could not disable ${file##*/}, so it starts at the next boot" 2>&"${terminal:-2}"
    done
}

# disable_init_script NAME: disables a script of /etc/init.d. update-rc.d also asks systemctl to disable the unit of that name, which prints
# "Failed to disable unit" if there is none. The variable leaves out that step.
disable_init_script() {
    local lacks_unit=0
    [ -e "/lib/systemd/system/$1.service" ] || lacks_unit=1
    as_root env _SKIP_SYSTEMD_NATIVE=$lacks_unit update-rc.d "$1" disable
}

# os_release KEY: prints a value that describes the system of this machine.
os_release() { sed -n "s/^$1=//p" /etc/os-release 2>/dev/null | tr -d '"' || true; }

# need_supported_system: the guest runs the programs of this machine with Debian's kernel for x86-64.
need_supported_system() {
    local name
    case "$(os_release ID) $(os_release VERSION_ID) $(uname -m)" in
    "debian 12 x86_64" | "debian 13 x86_64") return ;;
    esac
    name=$(os_release PRETTY_NAME)
    die "this script needs Debian 12 or 13 on x86-64, but this is ${name:-$(uname -s)} on $(uname -m).
Run it in a virtual machine or a container with such a system. These commands work on any Linux:
    cargo build --release   # builds target/release/lvsd
    cargo test              # runs the tests that need no guest"
}

oldest_rust() { sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml; }

need_cargo() {
    command -v cargo >/dev/null || die "Rust is missing; install it with rustup (https://rustup.rs), $(oldest_rust) or newer"
    need_packages gcc libc6-dev
}

# need_npm_packages: installs the tools that package.json names. lvsd itself needs neither them nor Node.js.
need_npm_packages() {
    command -v npm >/dev/null || die "Node.js is missing; install version 26 or newer (https://nodejs.org)"
    [ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --engine-strict --ignore-scripts --no-audit --no-fund --loglevel error
}

# need_tool NAME@VERSION MINUTES [OPTION...]: compiles a missing cargo subcommand, with these options of `cargo install`.
need_tool() {
    command -v "${1%@*}" >/dev/null || long_step "compiling $1" "$2" cargo install --quiet --locked "$1" "${@:3}"
}

# need_unoptimised_tool NAME@VERSION MINUTES: the same for a tool that does little work. Optimising it would take longer than it saves.
need_unoptimised_tool() { CARGO_PROFILE_DEV_DEBUG=false need_tool "$1" "$2" --debug; }

# project_files: lists the files of the project, also in a copy without git.
project_files() {
    find . \( -name .git -o -name target -o -name node_modules -o -path ./tests/fuzz/corpus -o -path ./tests/fuzz/artifacts \) -prune -o ! -type d -printf '%P\n'
}
