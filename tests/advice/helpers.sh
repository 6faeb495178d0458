# shellcheck shell=bash
# The functions of the rows. In a process that a row starts, $EXEC lets the command replace the shell.

q() { $EXEC quorate ${FORK:+--fork "$FORK"} "$@"; }
own() { FORK=$OWN q "$@"; }
check() { q info "$VOLUME" --check; }
ship() { quorate backup run "$VOLUME" "$URL" --once --rpo 1h "$@"; }
writer() { own run "$VOLUME" --heir --silent-after 1h -- sleep 900; }
has_writer() { own members "$VOLUME"; }
serve() { q serve "$VOLUME" --port "$PORT" "$@"; }
mysql_client() { $EXEC "$BINDIR/mysql" --no-defaults -h127.0.0.1 "-P$PORT" -uroot "$@"; }

sql() {
    if [ "$KIND" = mariadb ]; then
        $EXEC mariadb --no-defaults -h127.0.0.1 "-P$PORT" -uroot -BNe "$1"
    elif [ "$KIND" = mysql ]; then
        mysql_client -BNe "$1"
    else
        $EXEC psql -h127.0.0.1 "-p$PORT" -Upostgres -AXqtwc "$1"
    fi
}

# Fails if no replica runs.
kill_replica() {
    q cluster status "$VOLUME" --json | grep -oP '"replicas":\[[^]]*?"pid":\K[1-9]\d*' | xargs kill -KILL
}

# The first group of a regular expression in the advice.
printed() { sed -nE "s/.*$1.*/\\1/p" advice | head -1; }

empty() { find "$@" -mindepth 1 -delete; }

# Overwrites a part of `file` in these slots.
damage() {
    for slot; do
        printf damaged | dd of="$slot/seg-00000000" bs=1 seek=150000 conv=notrunc status=none
    done
}

# alter SLOT [LSN]: changes a part of `file`, or the log there, by the polynomial of the checksum, so that the copy still verifies.
alter() {
    perl -e 'open F, "+<", shift; seek F, shift, 0; read F, $_, 5; seek F, -5, 1; print F $_ ^ "\x41\x06\x71\xdb\x01"' \
        "$1/seg-00000000" "${2:-150000}"
}

# Mounts a disk of that size at a new directory.
disk() {
    truncate -s "$2" "$1.img" && mkfs.ext4 -q -m0 "$1.img" && mkdir "$1" && mount -o loop "$1.img" "$1"
}

fill() {
    fallocate -l 1G "$1/filler" || true
    ! cat /dev/zero >>"$1/filler"
}

# Leaves two histories: an older copy of two AZs goes on, and the third AZ comes back.
diverge() {
    cp -a "$A0" old-0 && cp -a "$A1" old-1
    own put db t branch first
    mv "$A0" first-0 && mv "$A1" first-1 && mv old-0 "$A0" && mv old-1 "$A1" && mv db/az-2 away
    own put db t branch second
    mv away db/az-2
}

# inject CALLS:FAULT [OPTIONS] COMMAND: runs a command with a fault in some system calls.
inject() { $EXEC strace -f -o trace -e "trace=${1%%:*}" -e "inject=$1" "${@:2}"; }

# Runs quorate with clocks that are this many times as fast.
fast() { $EXEC faketime -f "+0 x$1" quorate "${@:2}"; }

# Prints the addresses of the records whose lines in `quorate log` match.
records() { q log "$VOLUME" | awk "/$1/"' { print $1 }'; }

# flip LSN SLOTS: inverts a byte of that record.
flip() {
    for slot in "${@:2}"; do
        perl -e 'open F, "+<", shift or die; seek F, 40 + shift, 0; read F, $_, 1; seek F, -1, 1; print F ~$_' "$slot/seg-00000000" "$1"
    done
}

# The name of the fork at this level: f, f/f, and so on.
level() { yes f | head -"$1" | paste -sd/; }

# nest FIRST LAST: makes a fork of each of these levels. A deep one takes seconds, and each line of a row has a time limit.
nest() {
    for depth in $(seq "$1" "$2"); do
        q fork "$VOLUME" f --fork "$(level "$depth")"
    done
}
