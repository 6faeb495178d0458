#!/usr/bin/env bash
# Has the command of release 0.3.0 write forks that it cannot open again, for tests/released/fork_window.rs.
# Usage: write.sh COMMAND ARCHIVE
set -euo pipefail
quorate=$(realpath "$1")
to=$(realpath "$2")
work=$(mktemp -d /var/tmp/quorate-vectors.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"

"$quorate" create db --page-size 4KiB --pg-size 64MiB
"$quorate" put db notes old "of the parent"
for fork in closed killed rewound parent holder unharmed; do
    "$quorate" fork db $fork
done
"$quorate" fork db child --fork parent
for fork in closed killed rewound parent/child holder unharmed; do
    "$quorate" window db 36500d --fork $fork
done
for fork in closed parent/child; do
    "$quorate" put db notes new $fork --fork $fork
done
# It stores the pin, and then fails to read it.
"$quorate" fork db held --fork holder || true

# Each of these writers is killed after its last commit. The next checkpoint is that of a snapshot, or of a rewind.
sql() {
    echo "$1; SELECT 1;" >&3
    read -r -t 60 <&4
}
for fork in killed rewound; do
    mkfifo input output
    "$quorate" sqlite db app.db --fork $fork <input >output &
    exec 3>input 4<output
    sql "CREATE TABLE t(x); INSERT INTO t VALUES ('kept')"
    kept=$(date -u +%FT%T.%6NZ)
    if [ $fork = killed ]; then
        "$quorate" snapshot db first --fork $fork || true
    fi
    sql "UPDATE t SET x = 'last'"
    kill -9 $!
    wait $! || true
    exec 3>&- 4<&-
    rm input output
done
"$quorate" backtrack db --to "$kept" --fork rewound

for fork in closed killed rewound parent/child holder; do
    if "$quorate" get db notes old --fork $fork; then
        echo "this release opens the fork $fork" >&2
        exit 1
    fi
done
find . -type s -delete
tar --sparse --owner=0 --group=0 -czf "$to" db
