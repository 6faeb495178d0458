# shellcheck shell=bash
# What `.ci/run` and `.ci/long` share: their settings, and steps that have a time limit, a log and a line in the last table.
# A step that fails does not stop the others.

# Backtraces would push the messages of failed tests out of the end of the output.
export CARGO_TERM_COLOR=never RUST_BACKTRACE=0
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
# Nothing is built twice or debugged here.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_RELEASE_DEBUG=0 CARGO_PROFILE_DEV_DEBUG=0
# Only release builds need fast code in C.
export CFLAGS=-O0
export PATH=$PATH:$CARGO_TARGET_DIR/tools/bin
# The command that `.ci/build` builds.
export QUORATE=$CARGO_TARGET_DIR/ci/quorate
export QUORATE_SEED=${QUORATE_SEED:-1}
export PROPTEST_RNG_SEED=$QUORATE_SEED
export LOGS
LOGS=$CARGO_TARGET_DIR/logs/$(basename "$0")

rm -rf "$LOGS"
mkdir -p "$LOGS"
: >"$LOGS/table"
echo "QUORATE_SEED=$QUORATE_SEED; the logs are in $LOGS"

stop_jobs() {
    jobs -p | xargs --no-run-if-empty kill
    exit 130
}
trap stop_jobs INT TERM

# step NAME MINUTES COMMAND...: runs a program or a function of this shell, for at most so many minutes.
step() {
    local name=$1 minutes=$2 status=0 result=ok wall user system
    local log=$LOGS/$name.log TIMEFORMAT='%0R %0U %0S'
    local script
    script="$(declare -f)"$'\n''"$@"'
    echo "== $name begins"
    # A background job would pass on that it ignores SIGINT.
    { time timeout --kill-after 30 "${minutes}m" env --default-signal=INT,QUIT bash -euo pipefail -c "$script" step "${@:3}" \
        >"$log" 2>&1; } 2>"$log.time" &
    wait $! || status=$?
    read -r wall user system <"$log.time"
    rm "$log.time"
    case $status in
    0) ;;
    124 | 137) result="FAILED: killed, or not finished in $minutes minutes" ;;
    *) result="FAILED: status $status" ;;
    esac
    printf '%-20s %8d %12d  %s\n' "$name" "$wall" $((user + system)) "$result" >>"$LOGS/table"
    echo "== $name: $result, after $wall s" >>"$log"
    flock "$LOGS/table" cat "$log"
}

# Runs functions with steps at the same time. A build must not run beside a test that meets real time limits.
side_by_side() {
    local steps pid pids=()
    for steps in "$@"; do
        (
            trap stop_jobs TERM
            "$steps"
        ) &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
}

# short_torture MINUTES ARGUMENTS...: the torture test with each of these lists of arguments, all at once.
short_torture() {
    printf '%s\n' "${@:2}" | .ci/in_memory xargs --max-procs=0 --max-lines=1 "$QUORATE" torture "$CARGO_TARGET_DIR/tmp" --minutes "$1"
}

# Prints the slowest tests that the logs of libtest, nextest and pytest name.
slowest_tests() {
    sed -nE -e 's/^test (.*) \.\.\. [a-zA-Z]+ <([0-9.]+)s>$/\2 \1/p' \
        -e 's/^ *PASS \[ *([0-9.]+)s\] +(\([ 0-9/]+\) +)?[^ ]+ (.*)$/\1 \3/p' \
        -e 's/^ *([0-9.]+) +[0-9.]+  (tests\/.*)$/\1 \2/p' "$LOGS"/*.log |
        sort -rn | awk 'NR <= 20 { printf "%7.1f s  %s\n", $1, $2 }'
}

# Prints the slowest tests, the ends of the failed steps' logs, and the table. Fails if a step has failed.
finish() {
    local name failed
    failed=$(awk '$4 != "ok" { print $1 }' "$LOGS/table")
    printf '\n== The slowest tests\n'
    slowest_tests
    for name in $failed; do
        printf '\n== The end of %s\n' "$LOGS/$name.log"
        tail -n 80 "$LOGS/$name.log"
    done
    printf '\n%-20s %8s %12s  %s\n' step seconds "CPU seconds" result
    cat "$LOGS/table"
    printf 'In all %d min %d s, with QUORATE_SEED=%s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$QUORATE_SEED"
    [ -z "$failed" ]
}
