#!/bin/sh
# Runs apt-get, and waits up to 20 minutes while another package manager is at work, as on a machine
# that has just booted. apt-get's own DPkg::Lock::Timeout covers neither the lock of the package lists
# nor that of the downloads.
set -eu
errors=$(mktemp)
trap 'rm -f "$errors"' EXIT
attempts=0
until LC_ALL=C apt-get -o Acquire::Retries=3 "$@" 2> "$errors"; do
    if [ "$attempts" -ge 400 ] || ! grep -q '^E: Could not get lock' "$errors"; then
        cat "$errors" >&2
        exit 1
    fi
    [ "$attempts" != 0 ] || sed -n 's/^E: Could not get lock/waiting for the lock/p' "$errors" >&2
    attempts=$((attempts + 1))
    sleep 3
done
cat "$errors" >&2
