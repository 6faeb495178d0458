#!/usr/bin/env bash
# Has a command write buckets with forks, for tests/released/format_4.rs.
# Usage: write_forks.sh COMMAND DIRECTORY
set -euo pipefail
quorate=$(realpath "$1")
to=$(realpath "$2")
work=$(mktemp -d /var/tmp/quorate-vectors.XXXXXX)
trap 'rm -rf "$work"' EXIT

for kind in plain encrypted; do
    mkdir "$work/$kind"
    cd "$work/$kind"
    if [ $kind = encrypted ]; then
        printf '%064x\n' 2 >key
        chmod 600 key
        export QUORATE_KEY_FILE=$PWD/key
    fi
    "$quorate" create db --page-size 4KiB --pg-size 64MiB
    "$quorate" put db notes a root
    "$quorate" fork db trial
    "$quorate" fork db removed
    "$quorate" fork db local --no-backup
    "$quorate" put db notes b trial --fork trial
    "$quorate" fork db inner --fork trial
    "$quorate" put db notes c inner --fork trial/inner
    "$quorate" backup run db "file://$PWD/bucket" --once
    "$quorate" fork db removed --remove
    "$quorate" put db notes a later
    "$quorate" backup run db "file://$PWD/bucket" --once
    rm -r db
    tar --owner=0 --group=0 -czf "$to/bucket-with-forks-$kind.tar.gz" -- *
done
