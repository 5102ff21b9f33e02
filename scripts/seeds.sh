# shellcheck shell=bash
# Runs any seeds of the campaign, each in its own guest. Source this file after packets.sh.
# A run is a seed, optionally with a selection of its steps: `7` or `7:1-4,9`.
: "${results:?}"

SEED_LOGS=target/campaign

# draw_seeds COUNT: prints different seeds. The last third of the range chooses pairs.
draw_seeds() { shuf --input-range 10000-1499999999 --head-count "$1"; }

is_seed_run() {
    local range='[0-9]{1,9}(-[0-9]{1,9})?'
    [[ $1 =~ ^[0-9]{1,18}(:$range(,$range)*)?$ ]]
}

# run_seeds RUN...: starts the next run whenever a guest ends, since seeds differ in length.
run_seeds() {
    local guests guest pids=() failed
    guests=$(guests_for $#)
    mkdir -p $SEED_LOGS "$results/seeds"
    for ((guest = 1; guest <= guests; guest++)); do
        run_unclaimed_seeds "$@" &
        pids+=($!)
    done
    wait "${pids[@]}"
    failed=$(($# - $(find "$results/seeds" -name passed | wc -l)))
    if [ $failed = 0 ]; then say "each seed has passed"; else say "$failed of $# seeds have failed"; fi
    [ $failed = 0 ]
}

# run_unclaimed_seeds RUN...: runs those that no other guest has begun. Only one process can create the directory of a run.
run_unclaimed_seeds() {
    local run
    for run in "$@"; do
        mkdir "$results/seeds/$run" 2>/dev/null || continue
        run_seed "$run" "$results/seeds/$run"
    done
}

# run_seed RUN DIRECTORY: writes the output to a log, and notes the result for the summary.
run_seed() {
    local run=$1 directory=$2 seed steps log=$SEED_LOGS/$1.log start=$SECONDS result=FAIL
    IFS=: read -r seed steps <<<"$run"
    if LVSD_CAMPAIGN_SEED=$seed LVSD_CAMPAIGN_STEPS=$steps results=$directory in_memory LVSD_LAB_CLOCK="$(seed_clock)" \
        --success-output immediate --failure-output immediate -E 'test(=campaign::chosen_seed)' >"$log" 2>&1; then
        result=PASS
        touch "$directory/passed"
    else
        describe_failed_seed "$run" "$directory" "$log" >"$directory/description"
        cat "$directory/description" >>"$results/failures"
    fi
    [ ! -e "$directory/statistics" ] || cat "$directory/statistics" >>"$results/statistics"
    printf '%s %4d s  seed %s\n' $result $((SECONDS - start)) "$run"
}

# KVM has no virtual clock.
seed_clock() { has_kvm || echo virtual; }

# describe_failed_seed RUN DIRECTORY LOG: prints the violations with their steps, or else why the test or its guest has ended.
describe_failed_seed() {
    local release=${LVSD_CAMPAIGN_RELEASE:+LVSD_CAMPAIGN_RELEASE=$LVSD_CAMPAIGN_RELEASE }
    local kernel=${LVSD_LAB_KERNEL:+LVSD_LAB_KERNEL=$LVSD_LAB_KERNEL }
    echo "seed $1 has failed, see $3; repeat it with: $release$kernel./scripts/test --seeds $1"
    {
        grep -a -B 1 --no-group-separator '^ *VIOLATION of ' "$3" || grep -a -v '^failed: ' "$2/failures" || tail -n 3 "$3"
    } | cut -c 1-300 | sed -E "s/^ */  $1: /"
}
