# Runs a program in the directory that debian-programs.sh has made, with places to write of its own
# and WORK as /work. To be run in a mount namespace of its own.
#
#   enter.sh DIRECTORY WORK PROGRAM [ARGUMENT...]
set -eu
root=$1 work=$2
shift 2
mount --make-rprivate /
mount --bind /dev "$root/dev"
mount -t proc proc "$root/proc"
for part in run tmp var/spool; do mount -t tmpfs -o mode=1777 tmpfs "$root/$part"; done
mkdir -m 711 "$root/var/spool/smtpd"
mkdir -m 777 "$root/var/spool/exim4"
mount --bind "$work" "$root/work"
# No `exec`: a program that changes its user is no longer killed with its parent. This shell is, and with
# the first process of a namespace all others end.
chroot "$root" "$@"
