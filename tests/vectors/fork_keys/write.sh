#!/usr/bin/env bash
# Writes a volume with two keys, and forks that were made with one or both, for tests/released/fork_keys.rs.
# Usage: write.sh COMMAND ARCHIVE
set -euo pipefail
quorate=$(realpath "$1")
to=$(realpath "$2")
work=$(mktemp -d /var/tmp/quorate-vectors.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"

"$quorate" key new daily
"$quorate" key new spare
"$quorate" create db --page-size 4KiB --pg-size 64MiB --key daily --key spare
"$quorate" put db notes old "of the parent" --key daily
"$quorate" fork db both --key daily --key spare
"$quorate" fork db outer --key daily
"$quorate" fork db inner --fork outer --key daily
for fork in both outer outer/inner; do
    "$quorate" put db notes new $fork --fork $fork --key daily
done
find . -type s -delete
tar --sparse --owner=0 --group=0 -caf "$to" db daily spare
