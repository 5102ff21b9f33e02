# shellcheck shell=bash
# The parts of `scripts/test --extended` and of `scripts/test --long`. No part needs another one.
#
# shellcheck disable=SC2016,SC2034 # `stage` expands its command, and scripts/test uses the lists

# Each of these should take at most 15 minutes on two slow processors.
PARTS=(upgrade cluster operations director races linux-6.12 campaign-{1,2,3} programs environments packages-{1,2})

# Each of these should take at most an hour. They run in this order, since the tutorial replaces target/debug/lvsd with an unoptimised
# program, which is too slow for packet tests.
FURTHER_SEEDS=(further-seeds-{1..8})
LONG_PARTS=(lints core simulation "${PARTS[@]}" oldest-rust further-servers long-packet-tests "${FURTHER_SEEDS[@]}"
    linux-{oldest,newest} oldest-nft ansible tutorial fuzzing)

# Each filter leaves out those above it, and the last has the rest. A new packet test therefore always belongs to one part.
UPGRADE="(test(/^(cluster::upgrade|compatibility)::/) - $NEEDS_0_2 - $NEEDS_0_3)"
FURTHER="all() - ($CORE) - ($CONCURRENT) - $CAMPAIGN - $LONG - $UPGRADE - $NEEDS_TCX"
OPERATIONS="($FURTHER) & test(/^(cluster::(apply|cib_|members|deployment|drill|overrides|secrets|upgrade)|cli::|doctor::)/)"
CLUSTER="($FURTHER) & test(/^cluster::/) - ($OPERATIONS)"
DIRECTOR="($FURTHER) - ($OPERATIONS) - ($CLUSTER)"

# Kernels differ in the conntrack entries that they accept from a program, in their hooks for filters, and in their local routes.
BY_KERNEL='test(/^(cluster::translations::a_power_loss_|forwarding::ftp::announced_|cluster::lease::hosts::|reconcile::replaced_addresses::)/)'

# check_parts LIST PART...: fails unless each part is among the words of the list.
check_parts() {
    local part
    for part in "${@:2}"; do
        is_among "$part" "$1" || die "there is no part $part; use some of: $1"
    done
}

# is_among WORD LIST: whether this is one of the words of the list.
is_among() { [[ $1 != *' '* && " $2 " = *" $1 "* ]]; }

# prepare_parts PART...: builds the guest, and the test programs that these parts run.
prepare_parts() {
    local part targets=(--test lab)
    for part in "$@"; do
        ! is_among "$part" "races programs environments core further-servers" || targets=()
    done
    prepare "${targets[@]}"
}

# run_part PART: runs the stages of a part, and waits for them.
run_part() {
    case $1 in
    upgrade)
        release_programs "${RELEASES[0]}"
        stage "upgrade" 3 300 'virtual_time_tests "$UPGRADE"'
        ;;
    cluster) stage "cluster" 14 1700 'virtual_time_tests "$CLUSTER"' ;;
    operations)
        release_programs "$COMMIT_0_2" "$COMMIT_0_3"
        stage "operations" 14 1700 'virtual_time_tests "$OPERATIONS"'
        ;;
    director) stage "director" 12 1300 'virtual_time_tests "$DIRECTOR"' ;;
    races) stage "races" 6 500 'real_time_tests "$CONCURRENT"' ;;
    linux-6.12) stage "linux-6.12" 6 550 'LVSD_LAB_KERNEL=6.12 virtual_time_tests "$CORE + $BY_KERNEL"' ;;
    campaign-*) stage "$1" 8 1000 "campaign_share extended ${1#*-} 3" ;;
    programs)
        other_programs
        tour
        release
        installation
        ;;
    environments) stage "environments" 10 1000 test_in_other_environments ;;
    packages-*) packages "${1#*-}" ;;
    # Only `--long` has the other parts.
    lints) stage "lints" 4 400 'env --unset=RUSTC_WORKSPACE_WRAPPER scripts/check' ;;
    core) core_stages ;;
    simulation) simulation 200000 ;;
    oldest-rust) stage "Rust $(oldest_rust)" 6 600 check_oldest_rust ;;
    further-servers) stage "checks of further servers" 2 60 test_with_further_servers ;;
    long-packet-tests) stage "long packet tests" 12 1300 'virtual_time_tests "$LONG"' ;;
    further-seeds-*) stage "$1" 30 3400 "campaign_share long ${1##*-} ${#FURTHER_SEEDS[@]}" ;;
    linux-oldest | linux-newest) stage "core packet tests on the ${1#*-} kernel" 5 450 "LVSD_LAB_KERNEL=${1#*-} core_tests" ;;
    oldest-nft)
        stage "rules with the oldest nft" 2 120 'LVSD_LAB_NFT=oldest virtual_time_tests "test(/^forwarding::(saved_rules::|ftp::active_)/)"'
        ;;
    ansible)
        stage "packages for the Ansible role" 5 400 'scripts/package --debug 1.0.0 1.1.0'
        stage "Ansible role" 7 800 scripts/ansible-tests
        stage "Ansible role with the oldest ansible-core" 7 800 'scripts/ansible-tests oldest'
        ;;
    tutorial) stage "tutorial" 6 600 tests/tutorial ;;
    fuzzing) fuzzing ;;
    *) die "scripts/parts.sh has no stages for the part $1" ;;
    esac
    finish_background
}

# campaign_share MODULE NUMBER COUNT: deals the seeds of `campaign::MODULE` into COUNT shares, and runs the share with this number.
campaign_share() {
    virtual_time_tests "$(list_tests "test(/^campaign::$1::/)" | sed -n "$2~$3s/.*/test(=&)/p" | paste -sd +)"
}

fuzzing() {
    local target
    need_packages g++
    for target in tests/fuzz/targets/*.rs; do
        target=$(basename "$target" .rs)
        stage "fuzzing of $target" 10 900 "tests/fuzz/run $target 60"
    done
}

# release_programs COMMIT...: builds these releases, or in a long run all releases.
release_programs() {
    [ -z "${LVSD_LONG_TESTS:-}" ] || set -- "${RELEASES[@]}"
    stage "programs of releases" $((3 * $#)) $((250 * $#)) "build_releases $*"
}

other_programs() { stage "tests with other programs" 2 60 test_with_other_programs; }
tour() { stage "tour of the demo" 2 120 tests/tour; }
installation() { stage "installation of the last commit" 4 250 install_commit; }
release() { stage "preparing and publishing a release" 1 30 tests/release; }
packages() { stage "packages-$1" 14 1500 "note_failed_checks tests/packages $1"; }

test_with_other_programs() {
    need_packages chromium chromium-driver haproxy pacemaker-cli-utils prometheus-alertmanager \
        etcd-server freeradius freeradius-utils kamailio mariadb-client-core mariadb-server-core redis-server slapd &&
        need_npm_packages && run_host_tests --run-ignored only -E "(binary(host) - $FURTHER_SERVERS) + test(/::(browser|prometheus)::/)"
}

FURTHER_SERVERS='test(/^servers::long::/)'

test_with_further_servers() {
    need_packages apache2-bin curl galera-4 galera-arbitrator-4 lighttpd mariadb-client-core mariadb-server-core openssl pgbouncer redis-server &&
        run_host_tests --run-ignored only -E "binary(host) & $FURTHER_SERVERS"
}

# The time at which the tests without a guest begin, with a time zone, a locale, a umask and a host name. Most times are just before a
# boundary: of a year, a day, summer time, or 31 bits. The digits of the first time, and most host names, also occur in samples.
ENVIRONMENTS=(
    "@1798700250 Asia/Kathmandu de_DE 077 lb1"
    "2027-12-31T23:59:40Z America/St_Johns tr_TR 002 litsha23"
    "2038-01-19T03:13:50Z Pacific/Kiritimati de_DE 027 LB2.Example.COM"
    "2026-01-01T00:00:00Z UTC tr_TR 022 localhost"
    "2027-03-28T00:59:40Z Europe/Berlin de_DE 002 litsha21"
    "2027-10-31T00:59:40Z Europe/Berlin tr_TR 077 7002"
    "2028-02-29T23:59:40Z UTC de_DE 000 a"
    "2030-07-07T10:59:40Z Pacific/Pago_Pago tr_TR 022 lb3"
    "@1999999980 Australia/Lord_Howe de_DE 007 witness"
    "2050-06-15T12:00:00Z Asia/Tokyo tr_TR 022 ip-192-0-2-1.internal"
)

# test_in_other_environments: runs the tests without a guest in the first three ENVIRONMENTS, or in a long run in all.
test_in_other_environments() {
    local count=3 environment status=0
    [ -z "${LVSD_LONG_TESTS:-}" ] || count=${#ENVIRONMENTS[@]}
    need_packages faketime libnss-wrapper locales tzdata
    for environment in "${ENVIRONMENTS[@]:0:count}"; do
        say "with $environment"
        # shellcheck disable=SC2086 # a list of words
        test_in_environment $environment || status=1
    done
    return $status
}

# test_in_environment TIME ZONE LOCALE UMASK HOST
test_in_environment() (
    locales=$PWD/target/locales
    mkdir -p "$locales"
    [ -d "$locales/$3.UTF-8" ] || localedef -i "$3" -f UTF-8 "$locales/$3.UTF-8" || exit 1
    offset=$(printf '%+d' $(($(date --date="$1" +%s) - EPOCHSECONDS)))
    umask "$4"
    # Timers and the times of files keep the real clock.
    export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER="env TZ=$2 LC_ALL=$3.UTF-8 LANGUAGE=$3 FAKETIME=$offset FAKETIME_DONT_FAKE_MONOTONIC=1 \
        NO_FAKE_STAT=1 NSS_WRAPPER_HOSTNAME=$5 LD_PRELOAD=/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1:libnss_wrapper.so"
    # A missing library or locale causes only a warning.
    [[ $(LOCPATH=$locales $CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER bash -c 'date -u "+%F $(hostname)"' 2>&1) = "$(date -u --date="$1" +%F) $5" ]] ||
        die "programs do not get the date $1, the locale $3 and the host name $5"
    LOCPATH=$locales run_host_tests
)
