#!/bin/sh
# Runs a bench on three new RAM disks: loop devices over files in /dev/shm, with ext4.
#     ./ram.sh target/release/quorate-peers --json out.json
# The command gets `--at` and the three directories. The disks share nine tenths of /dev/shm, and take memory only for data that they
# hold. Needs root. The disks are removed at the end, also after an error or a signal.
set -eu
at=$(mktemp -d /dev/shm/quorate-peers.XXXXXX)
away() {
    for n in 1 2 3; do
        ! mountpoint -q "$at/$n" || umount --lazy "$at/$n"
    done
    rm -r "$at"
}
trap away EXIT
trap 'exit 130' INT TERM HUP
chmod 755 "$at"
kib=$(($(df --output=avail -k /dev/shm | tail -1) * 3 / 10))
for n in 1 2 3; do
    mkdir "$at/$n"
    truncate -s "${kib}K" "$at/$n.img"
    mkfs.ext4 -q -m 0 "$at/$n.img"
    mount -o loop,discard "$at/$n.img" "$at/$n"
done
"$@" --at "$at/1,$at/2,$at/3"
