#!/usr/bin/env bash
# fresh-system.sh [ROOT]: runs the README's commands on the last commit, as an ordinary user of a minimal Debian 13.
#
# The system has only the README's prerequisites. The user gets sudo after the build, so the build cannot use it.
# ROOT keeps the system in that directory, where a later run continues.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
# shellcheck source=packaging/lib.sh
. "$here/../lib.sh"
if [ $# = 0 ]; then
  scratch=$(mktemp -d -p /var/tmp)
  trap 'rm -rf --one-file-system "$scratch"' EXIT
  "$0" "$scratch/root"
  exit
fi
# The kernel removes the mounts, the processes and the demos' namespaces when this script exits.
[ $$ = 1 ] || exec unshare --mount --pid --fork --kill-child "$0" "$@"
root=$(readlink -m "$1")

fail() { echo "FAILED: $*" >&2; exit 1; }

# A node of the demo cluster calls pivot_root, which fails in a chroot.
enter_system() {
  mount --bind "$root" "$root"
  cd "$root"
  mount --rbind /dev dev
  mount -t proc proc proc
  mount -t sysfs sysfs sys
  mount --rbind /sys/fs/cgroup sys/fs/cgroup
  mount -t tmpfs -o mode=755 tmpfs run
  pivot_root . mnt
  cd /
  hash -r
  umount --lazy /mnt
}

as_user() {
  setpriv --reuid=user --regid=user --init-groups env --ignore-environment --chdir=/home/user/sluice HOME=/home/user \
    PATH=/usr/local/bin:/usr/bin:/bin {SSL_CERT_FILE,CURL_CA_BUNDLE,PIP_CERT}=/etc/ssl/certs/ca-certificates.crt bash -euc "$1"
}

[ -d "$root" ] || "$here/debian-root.sh" "$root"
install "$(command -v micromamba)" "$root/usr/local/bin/"
[ -d "$root/etc/skel/.rustup" ] || "$here/copy-rust.sh" "$root/etc/skel/.rustup" "$root/etc/skel/.cargo"
git -C "$CHECKOUT" bundle create --quiet "$root/opt/sluice.bundle" HEAD
enter_system
if ! id user >/dev/null 2>&1; then
  apt-get -qq update
  DEBIAN_FRONTEND=noninteractive apt-get -qq install --no-install-recommends ca-certificates git make sudo >/dev/null
  useradd --create-home user
  install -d -o user /home/user/sluice
fi
rm -f /etc/sudoers.d/user
as_user 'git init --quiet --initial-branch=main; git pull --quiet /opt/sluice.bundle HEAD'
time as_user 'make build-demo'

echo 'user ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/user
as_user 'make demo'
trap 'as_user "make demo-cluster-down"' EXIT
as_user 'make demo-cluster'
# shellcheck disable=SC2016 # The user's shell expands this.
as_user 'eval "$(e2e/cluster/demo/env.sh)"
  kubectl apply -f e2e/cluster/demo/protection.yaml
  kubectl wait --for=condition=Ready --timeout=60s -f e2e/cluster/demo/protection.yaml
  flood ntp 172.30.0.11
  kubectl sluice mitigations | grep ntp-amplification
  client curl --fail --silent --show-error --max-time 5 172.30.0.200'
trap - EXIT
as_user 'make demo-cluster-down'
! find /home/user ! -user user | grep . || fail "the demos left these files of root in the user's home"
echo "ok: an ordinary user of Debian 13 builds and runs both demos"
