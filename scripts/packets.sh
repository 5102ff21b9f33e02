# shellcheck shell=bash
# Runs the packet tests in guests. Source this file after stages.sh and build.sh. Tests are selected with the filters of nextest.
: "${results:?}"

# The tests that look for races between processors: in leases, in the transfer of connections and in the kernel. The test of
# foreign filters looks for no race, but costs less in real time.
CONCURRENT='test(/^cluster::lease::(an_owner_that_restarts|filters_of_others|two_directors_never)/)
    + test(/^cluster::sync::(connections|every_connection|new_connections|udp)_/) + test(/(^|::)tests::kernel::/) + binary_id(lvsd-ipvs::kernel)'

# The seeds of the campaign of random faults have stages of their own.
# shellcheck disable=SC2034 # for scripts/test
CAMPAIGN='test(/^campaign::(extended::|long::|chosen_seed)/)'

# These tests need the programs of 0.2.0 and 0.3.0, which are not the latest release.
# shellcheck disable=SC2034 # for scripts/test
NEEDS_0_2='test(/^cluster::upgrade::earlier::/)' COMMIT_0_2=4222e03b99d2de3a2eac528c307bcb9be39cf54a
# shellcheck disable=SC2034 # for scripts/test
NEEDS_0_3='test(/^cluster::upgrade::version_0_3::/)' COMMIT_0_3=777ffa79f28a8a5457917714f0d65e64540655f3

# Only `scripts/test --long` waits for these tests.
# shellcheck disable=SC2034 # for scripts/test
LONG='test(/^cluster::(members::joining::a_token_expires|apply::recipes::)/)'

# This test needs Linux 6.6 or later.
NEEDS_TCX='test(=cluster::lease::hosts::the_filter_runs_before_the_tcx_programs_of_others)'

core_names() { grep '^[a-z]' tests/lab/core.txt | sort -u; }

# shellcheck disable=SC2034 # for scripts/test
CORE=$(core_names | sed 's/.*/test(=&)/' | paste -sd +)

# list_tests FILTER: prints the names of these packet tests.
list_tests() {
    cargo nextest list --profile guest --run-ignored all --message-format oneline "${BUILT[@]}" -E "$1" | cut -d ' ' -f 2
}

has_tests() { [ -n "$(list_tests "$1")" ]; }

has_kvm() { [ "${LVSD_LAB_KVM:-}" = 1 ]; }

# virtual_time_stage STAGE...: runs a stage of packet tests in the background, since a virtual clock waits while other stages run. With KVM,
# the guest has the real clock, and needs the machine for itself.
virtual_time_stage() {
    if has_kvm; then
        finish_background
        stage "$@"
    else
        # Guests with the real clock go first, because only their tests have deadlines on this machine.
        meanwhile "${@:1:3}" "lower_priority 10; $4"
    fi
}

lower_priority() { renice "$1" "$BASHPID" >/dev/null || true; }

# core_tests: runs the tests of tests/lab/core.txt.
core_tests() {
    local unknown
    unknown=$(list_tests "$CORE" | sort | comm -13 - <(core_names))
    [ -z "$unknown" ] || die "tests/lab/core.txt: there is no test $unknown; write its new name there"
    virtual_time_tests "$CORE"
}

# packet_tests FILTER: runs each of these tests with the clock that suits it.
packet_tests() {
    local status=0
    has_tests "$1" || die "no packet test matches $1"
    ! has_tests "($1) - ($CONCURRENT) - $NEEDS_TCX" || virtual_time_tests "($1) - ($CONCURRENT) - $NEEDS_TCX" || status=1
    ! has_tests "($1) & $NEEDS_TCX" || LVSD_LAB_KERNEL=${LVSD_LAB_KERNEL:-6.12} virtual_time_tests "$NEEDS_TCX" || status=1
    ! has_tests "($1) & ($CONCURRENT)" || real_time_tests "($1) & ($CONCURRENT)" || status=1
    return $status
}

# virtual_time_tests FILTER: each processor of this machine emulates a guest with a virtual clock, which runs its share of the tests, one at
# a time. KVM has no virtual clock, and one such guest is fast enough for all tests.
virtual_time_tests() {
    local tests guests guest pids=() status=0
    ! has_kvm || { real_time_tests "$1"; return; }
    tests=$(list_tests "$1" | wc -l) || return 1
    [ "$tests" -gt 0 ] || die "no packet test matches $1"
    guests=$(guests_for "$tests")
    for ((guest = 1; guest <= guests; guest++)); do
        in_memory LVSD_LAB_CLOCK=virtual --partition "slice:$guest/$guests" -E "$1" &
        pids+=($!)
    done
    for guest in "${pids[@]}"; do wait "$guest" || status=1; done
    return $status
}

# guests_for TESTS: prints how many guests can run this number of tests side by side.
guests_for() {
    local guests
    # With the real clock, guests would delay each other.
    ! has_kvm || { echo 1; return; }
    # A guest needs up to 3 GB, also the one for real time.
    guests=$(awk '/^MemAvailable/ { guests = int($2 / 3e6) - 1; print (guests > 1 ? guests : 1) }' /proc/meminfo)
    printf '%s\n' "$1" "$guests" "$(nproc)" | sort -n | sed -n 1p
}

# real_time_tests FILTER: runs these tests in a guest with two processors.
real_time_tests() {
    in_memory LVSD_LAB_CLOCK= -E "$1"
}

# in_memory VARIABLE ARGUMENT...: runs tests in a guest that has only copies of the files that it needs. Some tests need systemd.
in_memory() {
    env "$1" LVSD_LAB_ROOT=memory LVSD_LAB_INIT=systemd scripts/lab scripts/guest/tests "${@:2}" | note_results
}

# note_results: copies the output of a guest. For the summary, it notes the failures with their messages, and how long each test took on
# this machine. These times hold for tests that run one at a time.
note_results() {
    local line previous='' start=$SECONDS has_ended=''
    while IFS= read -r line; do
        if [[ $line = 'statistics: '* ]]; then
            printf '%s\n' "${line#* }" >>"$results/statistics"
            continue
        fi
        printf '%s\n' "$line"
        # Before that, the guest is prepared and starts.
        [[ $line != ' '*' Starting '* ]] || start=$SECONDS
        if [[ $line =~ ^' '+(PASS|FAIL)' ['.*']  '?(.*) ]]; then
            printf '%4d s  %s\n' $((SECONDS - start)) "${BASH_REMATCH[2]}" >>"$results/durations"
            start=$SECONDS
        elif [[ $previous =~ ' panicked at '(.*) ]]; then
            printf '%s %.600s\n' "${BASH_REMATCH[1]}" "${line#    }" >>"$results/failures"
        elif [[ $line = 'failed: '* ]]; then
            printf '%s\n' "$line" >>"$results/failures"
        fi
        [[ $line != ' '*' Summary ['* ]] || has_ended=1
        previous=$line
    done
    [ -n "$has_ended" ] || printf 'a guest ended early; its last line was: %.300s\n' "$previous" >>"$results/failures"
}
