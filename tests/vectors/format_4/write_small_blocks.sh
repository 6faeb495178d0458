#!/usr/bin/env bash
# Has a command write a volume and a bucket with blocks of 512 bytes, for tests/released/format_4.rs.
# Usage: write_small_blocks.sh COMMAND DIRECTORY, with TMPDIR on a disk that allows them
set -euo pipefail
quorate=$(realpath "$1")
to=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cd "$work"
"$quorate" create db --small-blocks --page-size 4KiB --pg-size 64MiB --json | grep -q '"block_size":512'
for key in a b c; do
    "$quorate" put db notes $key small
done
"$quorate" backup run db "file://$PWD/bucket" --once
rm -f db/az-?/backup db/az-?/condition-*
tar --owner=0 --group=0 --sparse -czf "$to/small-blocks.tar.gz" -- *
