#!/usr/bin/env bash
# Boots one of Debian's arm64 kernels in qemu, and tests a filter, DDoS protection and a load balancer there with real packets.
#
#   arm64.sh BIN   BIN has static arm64 builds of sluice-agent, sluice-operator and kubectl-sluice
#
#   KERNEL   6.1 (default), 6.12, or 6.12-16k for pages of 16 KiB
#   TIMEOUT  seconds after which the test is stopped
#
# Kernels are unpacked into $SLUICE_CACHE/kernels, not installed. The logs of the last run are there too.
set -euo pipefail
fail() { echo "arm64.sh: $*" >&2; exit 2; }
[ $# = 1 ] || { echo "usage: $0 BIN" >&2; exit 2; }
: "${KERNEL:=6.1}" "${TIMEOUT:=1800}"
here=$(dirname "$(readlink -f "$0")")
bin=$(realpath -m "$1")
kernel=$(realpath -m "${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/kernels/arm64-$KERNEL")

[ "$(id -u)" = 0 ] || fail "run it as root, because it creates a network namespace"
for tool in qemu-system-aarch64 busybox depmod; do
  command -v "$tool" >/dev/null || fail "$tool is missing: install qemu-system-arm, busybox-static and kmod"
done
for program in sluice-agent sluice-operator kubectl-sluice; do
  # This is the field e_machine of the ELF header.
  [ "$(od -An -tx1 -j18 -N2 "$bin/$program")" = " b7 00" ] || fail "$bin/$program is not an arm64 program"
done

mkdir -p "$(dirname "$kernel")"
work=$(mktemp -d "$kernel.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

# Uses package lists of its own, so that dpkg needs no second architecture.
download_kernel() {
  local version=${KERNEL%%-*} package
  local options=(-qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "Dir::State::lists=$work/lists"
    -o Dir::State::status=/dev/null -o "Dir::Cache=$work" -o APT::Sandbox::User=root)
  mkdir -p lists/partial
  apt-get "${options[@]}" update
  package=$(apt-cache "${options[@]}" pkgnames "linux-image-$version." | grep -E "[0-9]-arm64${KERNEL#"$version"}\$" |
    sort -V | tail -1) || fail "apt knows no arm64 kernel $KERNEL"
  apt-get "${options[@]}" download "$package" busybox-static
  for package in ./*.deb; do dpkg-deb --extract "$package" unpacked; done
  # From Debian 13 on, packages have these directories only in /usr.
  for directory in bin lib; do [ -d "unpacked/$directory" ] || ln -s "usr/$directory" unpacked/; done
  depmod -b unpacked "$(ls unpacked/lib/modules)"
  mv -T unpacked "$kernel"
}

# Unlike the guest of boot.sh, this one cannot run this machine's programs. Its root has only BusyBox.
make_initramfs() {
  local module number=10
  mkdir -p root/{bin,modules}
  for module in $(modprobe -d "$kernel" -S "$(ls "$kernel/lib/modules")" -a --show-depends \
    virtio_pci virtio_console virtio_net 9pnet_virtio 9p | awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    cp "$module" "root/modules/$((number++))-${module##*/}"
  done
  cp "$kernel/bin/busybox" root/bin/
  cp "$here/arm64/init.sh" root/init
  (cd root && find . | busybox cpio -o -H newc 2>/dev/null) >initramfs
}

[ -d "$kernel" ] || download_kernel
make_initramfs
rm -rf "$kernel/logs"
mkdir "$kernel/logs"

cards=()
for n in 0 1 2; do
  cards+=(-netdev "tap,id=n$n,ifname=tap$n,script=no,downscript=no" -device "virtio-net-pci,netdev=n$n,romfile=")
done
timeout --foreground "$TIMEOUT" unshare --net python3 "$here/arm64/scenario.py" \
  qemu-system-aarch64 -nodefaults -display none -no-reboot -M virt -cpu neoverse-n1 -smp 2 -m 3G \
  -kernel "$kernel"/boot/vmlinuz-* -initrd initramfs -serial "file:$kernel/logs/console.log" \
  -append "console=ttyAMA0 loglevel=5 panic=-1 mitigations=off cryptomgr.notests" \
  -device virtio-serial-pci -chardev stdio,id=shell,signal=off -device virtserialport,chardev=shell \
  -virtfs "local,path=$bin,mount_tag=programs,security_model=none,readonly=on" \
  -virtfs "local,path=$kernel/lib/modules,mount_tag=modules,security_model=none,readonly=on" \
  -virtfs "local,path=$kernel/logs,mount_tag=logs,security_model=none" "${cards[@]}" ||
  { echo "arm64.sh: the test failed or timed out: see $kernel/logs" >&2; exit 1; }
