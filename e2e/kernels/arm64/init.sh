#!/bin/busybox sh
# shellcheck shell=dash
# The first process of the arm64 guest. It gives scenario.py a shell on the virtio port.
set -e
[ $$ = 1 ] || { echo "init.sh runs only as the first process of a guest" >&2; exit 2; }
/bin/busybox --install -s /bin
export PATH=/bin:/programs
mkdir -p /proc /sys /dev /run /tmp /programs /lib/modules /test/logs
# The kernel loads further modules with /sbin/modprobe.
ln -s bin /sbin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod "$module"; done

options=trans=virtio,version=9p2000.L,msize=512000
mount -t 9p -o "$options,ro,cache=loose" programs /programs
mount -t 9p -o "$options,ro,cache=loose" modules /lib/modules
mount -t 9p -o "$options" logs /test/logs

cd /test
until port=$(ls /dev/vport*); do sleep 1; done
exec sh <>"$port" >&0 2>&1
