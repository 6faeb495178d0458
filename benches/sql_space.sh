#!/usr/bin/env bash
# Runs pgbench on a new volume for an hour, and prints the volume's space every five minutes, in MB. Needs root.
#     benches/sql_space.sh VOLUME [options of `quorate create`]
# QUORATE names the command, PORT the server's port, and RATE the transactions a second.
set -euo pipefail
quorate=${QUORATE:-$(dirname "$0")/../target/release/quorate}
volume=$1
export PGHOST=127.0.0.1 PGPORT=${PORT:-25434} PGUSER=postgres

"$quorate" create "$@" >/dev/null
"$quorate" postgres "$volume" --port "$PGPORT" >/dev/null &
trap "kill $!; wait" EXIT
timeout 120 sh -c 'until pg_isready -q; do sleep 1; done'
pgbench -iq -s20 2>/dev/null
files=$(psql -AXtc 'SHOW data_directory')
echo "| minutes | transactions | files | live | held by the window | on the disks |"
for minutes in $(seq 5 5 60); do
    pgbench -n -c4 -T300 -R"${RATE:-200}" >/dev/null
    echo -n "| $minutes | $(psql -AXtc 'SELECT count(*) FROM pgbench_history') | $(du -sb "$files" | awk '{ printf "%d", $1 / 1e6 }') |"
    "$quorate" metrics "$volume" | awk '/^quorate_(live|pinned|disk)_bytes / { printf " %d |", $2 / 1e6 } END { print "" }'
done
