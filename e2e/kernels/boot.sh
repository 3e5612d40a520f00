#!/bin/bash
# Runs a command as root under one of Debian's kernels, in qemu, on this machine's own files.
#
#   boot.sh 6.1 uname -r
#   NICS="virtio,queues=4 e1000 virtio" boot.sh 6.12 ./my-test.sh
#
# The guest sees this machine's root read-only, with an overlay in memory, and starts in the present directory. Its NICs
# (eth0, eth1, ... in the order of NICS) hang on one switch that leads nowhere else, so a test puts one of them into a network
# namespace and has both ends of the wire. Output and exit code are the command's; 125 if the guest did not get that far.
#
#   NICS     models, each with qemu's device options behind commas; queues=N makes virtio multi-queue
#   QEMU     the program; if NICS has an igb, the default is the one that qemu.sh finds or downloads
#   ACCEL    tcg (works everywhere) or kvm
#   CPUS     qemu's -smp value
#   MEMORY   qemu's -m value
#   TIMEOUT  seconds after which the guest is stopped
#   BEFORE_SYSTEMD  if set, the guest runs this shell command and then boots systemd, which runs COMMAND after multi-user.target
#
# Kernels are unpacked into $SLUICE_CACHE/kernels, not installed. The console log of the last run is there too.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 KERNEL_VERSION COMMAND..." >&2; exit 2; }
version=$1; shift
: "${NICS:=virtio virtio}" "${ACCEL:=tcg}" "${CPUS:=2}" "${MEMORY:=3G}" "${TIMEOUT:=600}"
if [ -z "${QEMU:-}" ] && [[ $NICS == *igb* ]]; then QEMU=$("$(dirname "$(readlink -f "$0")")/qemu.sh") || exit 125; fi
: "${QEMU:=qemu-system-x86_64}"
kernel=$(realpath -m "${SLUICE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/sluice}/kernels/$version")

# Once for each version: unpack the newest such kernel, and make an initramfs that can mount the root.
if [ ! -e "$kernel/initramfs" ]; then
    mkdir -p "$kernel/stage/"{bin,modules}
    if [ ! -d "$kernel/boot" ]; then
        package=$(apt-cache pkgnames "linux-image-$version." | grep -E '[0-9]-amd64$' | sort -V | tail -1) ||
            { echo "apt knows no kernel $version: run apt-get update" >&2; exit 125; }
        (cd "$kernel" && apt-get -qq download "$package" && dpkg -x ./*.deb . && rm ./*.deb) >&2
    fi
    release=$(ls "$kernel/lib/modules")
    depmod -b "$kernel" "$release"
    # In the order of loading; what is built in is not listed. busybox's insmod reads .xz.
    n=10
    for module in $(modprobe -d "$kernel" -S "$release" -a --show-depends virtio_pci virtio_console 9pnet_virtio 9p overlay |
        awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
        cp "$module" "$kernel/stage/modules/$((n++))-${module##*/}"
    done
    cp "$(command -v busybox)" "$kernel/stage/bin/"
    cat > "$kernel/stage/init" <<'INIT'
#!/bin/busybox sh
/bin/busybox --install -s /bin
for module in /modules/*; do insmod "$module"; done
mkdir -p /host /memory /new /job
nine="-t 9p -o trans=virtio,version=9p2000.L,msize=512000"
mount $nine,ro,cache=loose host /host
mount -t tmpfs memory /memory && mkdir /memory/upper /memory/work
mount -t overlay -o lowerdir=/host,upperdir=/memory/upper,workdir=/memory/work root /new
mount -t proc proc /new/proc; mount -t sysfs sys /new/sys; mount -t devtmpfs dev /new/dev; mount -t tmpfs run /new/run
mkdir /new/run/job && mount $nine job /new/run/job
# Not chroot: `ip netns exec` and unshare need a root that is a mount point.
exec switch_root /new /bin/bash /run/job/run
INIT
    chmod +x "$kernel/stage/init"
    (cd "$kernel/stage" && find . | busybox cpio -o -H newc 2>/dev/null) > "$kernel/initramfs.new"
    mv "$kernel/initramfs.new" "$kernel/initramfs"
    rm -r "$kernel/stage"
fi

# The switch: a bridge without an address in a namespace of its own.
net=vm-$$ job=$(mktemp -d) qemu=''
trap '[ -z "$qemu" ] || kill "$qemu" 2>/dev/null; ip netns del "$net"; rm -r "$job"' EXIT
ip netns add "$net"
ip netns exec "$net" sysctl -qw net.ipv6.conf.default.disable_ipv6=1
ip -n "$net" link add vm-switch up type bridge mcast_snooping 0
cards=() n=0
for nic in $NICS; do
    device=${nic/#virtio/virtio-net-pci} tap='' multi=''
    if [[ $device =~ ,queues=([0-9]+) ]]; then
        device=${device/"${BASH_REMATCH[0]}"/,mq=on,vectors=$((2 * BASH_REMATCH[1] + 2))} tap=${BASH_REMATCH[0]} multi=multi_queue
    fi
    ip -n "$net" tuntap add "vm-tap$n" mode tap ${multi:+"$multi"}
    ip -n "$net" link set "vm-tap$n" mtu 9216 master vm-switch up
    # A port of its own for each: SR-IOV needs one.
    cards+=(-netdev "tap,id=n$n,ifname=vm-tap$n,script=no,downscript=no$tap" -device "pcie-root-port,id=p$n,slot=$((n + 1))"
        -device "$device,netdev=n$n,bus=p$n,romfile=,mac=52:54:00:00:00:$(printf %02x $n)")
    n=$((n + 1))
done

# The guest's first process. There is no udev: it loads the cards' drivers and names the cards by their addresses.
cat > "$job/run" <<RUN
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root
touch /run/job/booted
ln -s /proc/self/fd /dev/fd
hostname guest; ip link set lo up
mkdir -p /lib/modules && mount --bind $(printf %q "$kernel")/lib/modules /lib/modules
modprobe -qa \$(grep -l 0x020000 /sys/bus/pci/devices/*/class | sed s/class\$/modalias/ | xargs -r cat | sort -u) virtio_net
for card in /sys/class/net/eth*; do read -r mac < \$card/address; ip link set \${card##*/} name card\$((16#\${mac##*:})); done
for card in /sys/class/net/card*; do ip link set \${card##*/} name eth\${card##*card}; done
RUN
cat > "$job/command" <<RUN
cd $(printf %q "$PWD")
$(printf '%q ' "$@") < /dev/null 2>&1 | cat > /dev/vport*
echo \${PIPESTATUS[0]} > /run/job/code
# A reset ends qemu. An orderly power-off can hang in a NIC's driver while the kernel still removes a test's namespace.
echo b > /proc/sysrq-trigger
RUN
if [ -n "${BEFORE_SYSTEMD:-}" ]; then
    printf '%s\n' "$BEFORE_SYSTEMD" > "$job/before"
    printf 'exec %q\n' "$(dirname "$(readlink -f "$0")")/start-systemd.sh"
else
    echo 'mount -t bpf bpf /sys/fs/bpf; mount -t securityfs security /sys/kernel/security; . /run/job/command'
fi >> "$job/run"

start_qemu() {
    # On a busy host, the guest would distrust its TSC and switch to a clock that is very slow to emulate.
    ip netns exec "$net" timeout "$TIMEOUT" "$QEMU" -nodefaults -display none -no-reboot -M q35 -accel "$ACCEL" -cpu Westmere \
        -smp "$CPUS" -m "$MEMORY" -kernel "$kernel"/boot/vmlinuz-* -initrd "$kernel/initramfs" \
        -append "console=ttyS0 loglevel=5 panic=-1 mitigations=off cryptomgr.notests tsc=reliable" -serial "file:$kernel/console.log" \
        -device virtio-serial-pci -chardev stdio,id=out,signal=off -device virtserialport,chardev=out \
        -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap \
        -virtfs "local,path=$job,mount_tag=job,security_model=none" "${cards[@]}" < <(exec tail -f --pid=$$ /dev/null) &
    qemu=$!
}

# Whether qemu has ended, or two minutes have passed, before the guest's first process. A boot takes about ten seconds.
has_boot_failed() {
    for _ in $(seq 120); do
        if [ -e "$job/booted" ] || [ ! -d "/proc/$qemu" ]; then break; fi
        sleep 1
    done
    [ ! -e "$job/booted" ]
}

start_qemu
# On a busy host, the kernel can fail to calibrate its timers and hang, and qemu can abort while the kernel maps the cards.
# The command has not started then, so a second boot hides no failure.
if has_boot_failed; then
    echo "the guest did not reach its first process, so it boots again" >&2
    kill "$qemu" 2>/dev/null || true
    wait "$qemu" || true
    start_qemu
fi
wait "$qemu" || true
qemu=
[ -s "$job/code" ] || { echo "the guest did not finish: see $kernel/console.log" >&2; exit 125; }
exit "$(cat "$job/code")"
