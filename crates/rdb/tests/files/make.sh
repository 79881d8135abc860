#!/usr/bin/env bash
# Has one server write the test files: make.sh NAME FOLDER_WITH_REDIS_SERVER_AND_REDIS_CLI
#
# NAME.rdb holds what keys.txt and newer.txt make. NAME.aof (a folder since Redis 7) has the same as its
# base, and then what changes.txt and newer-changes.txt do. A server refuses the lines of the "newer"
# files that it does not know.
set -euo pipefail
name=$1 programs=$2
cd "$(dirname "$0")"
work=$(mktemp -d)
"$programs/redis-server" --port 0 --unixsocket "$work/socket" --dir "$work" --save '' --databases 20 \
    --maxmemory-policy allkeys-lfu --hash-max-ziplist-entries 8 --zset-max-ziplist-entries 8 \
    --list-max-ziplist-size 8 --list-compress-depth 1 --stream-node-max-entries 3 >/dev/null &
server=$!
trap 'kill $server; wait; rm -r "$work"' EXIT
cli() { "$programs/redis-cli" -s "$work/socket" "$@"; }
until cli PING >/dev/null 2>&1; do sleep 0.1; done

cat keys.txt newer.txt | cli >/dev/null
cli SAVE >/dev/null
cp "$work/dump.rdb" "$name.rdb"

cli CONFIG SET appendfsync always >/dev/null
cli CONFIG SET aof-timestamp-enabled yes >/dev/null
cli CONFIG SET appendonly yes >/dev/null
while [[ $(cli INFO persistence) =~ aof_rewrite_(in_progress|scheduled):1 ]]; do sleep 0.1; done
cat changes.txt newer-changes.txt | cli >/dev/null
rm -rf "$name.aof"
cp -r "$work"/appendonly* "$name.aof"
