#!/usr/bin/env bash
# Has a release's command write the volumes, buckets, flags and metrics that the tests in tests/released read.
# Usage: write.sh COMMAND DIRECTORY
set -euo pipefail
quorate=$(realpath "$1")
mkdir -p "$2"
to=$(realpath "$2")
work=$(mktemp -d /var/tmp/quorate-vectors.XXXXXX)
trap 'rm -rf "$work"' EXIT

for kind in plain encrypted; do
    mkdir "$work/$kind"
    cd "$work/$kind"
    plain=(--plain)
    if [ $kind = encrypted ]; then
        printf '%064x\n' 2 >key
        chmod 600 key
        export QUORATE_KEY_FILE=$PWD/key
        plain=()
    fi
    ship() { "$quorate" backup run closed "file://$PWD/bucket" --once --keep 36500d "${plain[@]}"; }
    "$quorate" create closed --page-size 4KiB --pg-size 64MiB
    "$quorate" put closed notes key first
    seq 2000 | "$quorate" import closed - --name numbers --pack
    "$quorate" snapshot closed monday
    ship
    "$quorate" put closed notes key second
    "$quorate" sqlite closed app.db "CREATE TABLE t(x); INSERT INTO t VALUES ('closed')"
    ship
    "$quorate" put closed notes key third
    ship

    # A writer that is killed after it has acknowledged one more commit.
    cp -a --sparse=always closed killed
    mkfifo input output
    "$quorate" sqlite killed app.db <input >output &
    exec 3>input
    echo "UPDATE t SET x = 'killed'; SELECT 1;" >&3
    read -r <output
    kill -9 $!
    wait $! || true
    exec 3>&-
    rm input output
    find . -type s -delete
    tar --sparse --owner=0 --group=0 -czf "$to/$kind.tar.gz" -- *
done

# Prints a verb with its flags, and then its own verbs with theirs.
flags() {
    local help
    help=$("$quorate" "$@" -h)
    echo "quorate${*:+ $*}: $(grep -oE '^ +(-., )?--[a-z-]+' <<<"$help" | tr -d , | xargs)"
    sed -n '/^  help /d; s/^  \([a-z][a-z-]*\)   *[A-Z].*/\1/p' <<<"$help" | while read -r verb; do
        flags "$@" "$verb"
    done
}
flags >"$to/flags.txt"

# A writer has all metrics if the volume has a backup.
mkfifo input output
"$quorate" sqlite closed app.db <input >output &
exec 3>input
echo "SELECT 1;" >&3
read -r <output
"$quorate" metrics closed | sed -n '/^# TYPE/p; s/^\(quorate.*\) .*/\1/p' >"$to/metrics.txt"
exec 3>&-
wait $!
