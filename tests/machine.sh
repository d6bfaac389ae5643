#!/bin/sh
# Boots a Debian root with systemd, in the caller's network namespace, and prints the process ID of
# that systemd. The machine runs until standard input is closed, so it also ends when the caller is
# killed. ROOT is not changed: the machine writes to an overlay in memory.
#
#   machine.sh ROOT HOST-NAME NAME-SERVER
#   machine.sh --check                      succeeds if this system can run machines
set -eu

# All mounts are made in a mount namespace of this script, and vanish with it. In a new cgroup
# namespace, mounting cgroup2 does not change the options of the system's own mount.
if [ "$1" != --isolated ]; then
    exec unshare --mount --cgroup "$0" --isolated "$@"
fi
shift
mount -t tmpfs tmpfs /run
mkdir /run/cgroup /run/lower /run/upper /run/work /run/root
mount -t cgroup2 cgroup2 /run/cgroup
cgroup=/run/cgroup/convoy-machine-$$
mkdir "$cgroup"

stop() {
    [ ! -e "$cgroup/cgroup.kill" ] || echo 1 > "$cgroup/cgroup.kill"
    while grep -q '^populated 1' "$cgroup/cgroup.events"; do sleep 0.05; done
    find "$cgroup" -depth -type d -exec rmdir {} +
}
trap stop EXIT
trap 'exit 1' HUP INT PIPE TERM

[ "$1" = --check ] || mount --bind "$1" /run/lower
mount -t overlay overlay -o lowerdir=/run/lower,upperdir=/run/upper,workdir=/run/work /run/root
if [ "$1" = --check ]; then
    [ -e "$cgroup/cgroup.kill" ] && unshare --net --pid --fork true
    exit
fi

# The names as Debian's installer writes them.
name=${2%%.*}
echo "$name" > /run/root/etc/hostname
printf '127.0.0.1 localhost\n127.0.1.1 %s %s\n' "$2" "$name" > /run/root/etc/hosts
echo "nameserver $3" > /run/root/etc/resolv.conf

# systemd-nspawn sees only the new cgroup, as a unified hierarchy, whichever layout the system has.
# It takes the cgroup of process 1 for the root of that hierarchy, so it must be process 1.
# shellcheck disable=SC2016 # The inner shells expand their own arguments.
sh -c 'echo $$ > "$0/cgroup.procs" && exec "$@"' "$cgroup" \
    unshare --cgroup --pid --fork --mount-proc \
    sh -c 'mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"' sh \
    systemd-nspawn --quiet --boot --directory /run/root --machine "$name" --register=no --keep-unit \
    --resolv-conf=off --timezone=off --link-journal=no --console=read-only < /dev/null >&2 &
container=$!

deadline=$(($(date +%s) + 120))
until pid=$(grep -s . "$cgroup/payload/init.scope/cgroup.procs") &&
    [ -S "/proc/$pid/root/run/systemd/private" ]; do
    kill -0 "$container"
    [ "$(date +%s)" -lt "$deadline" ] || { echo "$name did not boot in time" >&2; exit 1; }
    sleep 0.05
done
echo "$pid"
read -r _ || true
