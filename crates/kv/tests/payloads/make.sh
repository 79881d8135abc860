#!/usr/bin/env bash
# Has an empty server on this machine dump what keys.txt makes: make.sh PORT > NAME.txt
#
# Each line has a key and its payload in hexadecimal. The last one has the payload of FUNCTION DUMP, if the
# server has functions. A server refuses the commands that it does not know.
set -euo pipefail
cli() { redis-cli -p "$port" "$@"; }
# redis-cli ends a reply with a newline.
hex() { od -An -v -tx1 | tr -d ' \n' | sed 's/0a$//'; }
port=$1

cli <"$(dirname "$0")/keys.txt" >/dev/null
for key in $(cli KEYS '*' | LC_ALL=C sort); do
    echo "$key $(cli DUMP "$key" | hex)"
done
library=$'#!lua name=greetings\nredis.register_function("hello", function() return "hello, hello, hello" end)'
if [[ $(cli FUNCTION LOAD "$library") == greetings ]]; then
    echo "functions $(cli FUNCTION DUMP | hex)"
fi
