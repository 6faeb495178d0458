#!/usr/bin/env bash
# Has a command write a synchronous volume and its bucket, for tests/released/format_4.rs.
# Usage: write_synchronous.sh COMMAND DIRECTORY
set -euo pipefail
quorate=$(realpath "$1")
to=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cd "$work"
"$quorate" create db --page-size 4KiB --pg-size 64MiB
"$quorate" settings db "backup=file://$PWD/bucket" backup-sync=on backup-lease=2s
"$quorate" put db notes key kept
tar --owner=0 --group=0 --sparse -czf "$to/synchronous.tar.gz" -- *
