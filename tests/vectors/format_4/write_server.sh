#!/usr/bin/env bash
# Has a command write the volume of a killed PostgreSQL server, for tests/released/server.rs.
# Usage: write_server.sh COMMAND DIRECTORY, as root
set -euo pipefail
to=$(realpath "$2")
work=$(mktemp -d /var/tmp/quorate-vectors.XXXXXX)
trap 'jobs -p | xargs -r kill -9; rm -rf "$work"' EXIT
chmod 755 "$work"
install "$1" "$work/quorate"
cd "$work"

./quorate create db --page-size 8KiB --no-pack
mkfifo output
./quorate serve db --engine postgres --port 54329 --user nobody --no-pack --json -- -c cluster_name=stored >output &
exec 3<output
read -r <&3
PGPASSWORD=$(cat db/password) psql -w -h 127.0.0.1 -p 54329 -U postgres \
    -c "CREATE USER app IN ROLE quorate_token" -c "CREATE TABLE notes(note text)" -c "INSERT INTO notes VALUES ('acknowledged by the server')"
./quorate token db --user app >/dev/null
kill -9 $!
wait $! || true

# The tables and the WAL would take 180 MB. The files that stay are listed with their attributes and checksums.
mkdir mount
./quorate mount db mount >output &
exec 3<output
read -r <&3
rm -r mount/postgres/{base,global,pg_wal}
(cd mount && find . -mindepth 1 -printf '%m %U %G %P\n' | LC_ALL=C sort) >attributes
cp -r mount files
kill $!
wait $!
# The log still has the removed files, and a clone copies only live pages.
mv db served
./quorate clone served db --no-pack
cp -p served/{password,tls.keys,token.key} db
tar --sparse --owner=0 --group=0 -caf "$to/server.tar.xz" db attributes files
