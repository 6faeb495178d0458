#!/usr/bin/env bash
# Has a command write volumes with what format 4 adds, for tests/released/format_4.rs.
# Usage: write.sh COMMAND DIRECTORY
set -euo pipefail
quorate=$(realpath "$1")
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
    "$quorate" create rewound --page-size 4KiB --pg-size 64MiB
    "$quorate" settings rewound "server-options=-c 'cluster_name=a b'" stale-peers=slot:far
    "$quorate" put rewound notes key kept
    "$quorate" snapshot rewound monday
    "$quorate" put rewound notes key discarded
    "$quorate" backtrack rewound --to monday

    # Each standby takes over from a clone, so that the first volume stays writable.
    for standby in promoted switched; do
        "$quorate" clone rewound origin
        "$quorate" backup run origin "file://$PWD/bucket" --once "${plain[@]}"
        "$quorate" follow $standby --from "file://$PWD/bucket" --once
        end=()
        [ $standby = promoted ] || end=(--end "$("$quorate" switch origin --json | tr -dc 0-9)")
        "$quorate" promote $standby "${end[@]}"
        rm -r origin bucket
    done
    find . -type s -delete
    tar --sparse --owner=0 --group=0 -czf "$to/breaks-$kind.tar.gz" -- *
done
