#!/bin/sh
# Runs a command that downloads something, up to three times. pip and npm give up when a connection
# breaks in the middle of a file.
for pause in 2 10; do
    "$@" && exit
    echo "$0: $1 has failed; trying again in $pause s" >&2
    sleep "$pause"
done
exec "$@"
