#!/usr/bin/env bash
# systemd.sh PACKAGE: runs the services of the Debian package under systemd, in a guest with Debian's Linux 6.1.
#
# The guest runs this script twice: with `install` before systemd starts, and then with `test`.
set -euo pipefail
self=$(readlink -f "$0")
# shellcheck source=packaging/tests/sandbox.sh
. "$(dirname "$self")/sandbox.sh"
package=$(readlink -f "$1")
PATIENCE=300
# The address of the client that keeps knocking during the boot.
KNOCKER=192.0.2.4

property() { systemctl show --value --property "$2" "$1"; }

expect_state() { [ "$(property "$1" ActiveState)" = "$2" ] || fail "$1 is not $2"; }

# A stopped service is `inactive` only after a clean exit.
stop_service() {
  systemctl stop "$1"
  expect_state "$1" inactive
}

install_package() {
  # An empty database saves dpkg from reading the file lists of all the machine's packages.
  mount -t tmpfs tmpfs /var/lib/dpkg
  dpkg --install "$package"
  # An enabled service is a link. The directories with the same names hold the metrics port.
  [ -z "$(find /etc/systemd/system -type l -name 'sluice-*')" ] || fail "the package enabled a service"
  write_policy /etc/sluice/policies
  systemctl enable sluice-standalone
}

connect_client() {
  ip netns add "$CLIENT"
  ip link set eth1 netns "$CLIENT"
  ip -n "$CLIENT" link set eth1 name eth0
  configure_links
}

# Lets Sluice see the uplink once, and leaves the machine as a reboot would.
run_earlier_boot() {
  cat >/etc/sluice/policies/uplink.yaml <<YAML
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: uplink}
spec:
  interfaces: {defaultRoute: true}
  rules:
  - {name: knocker, action: Drop, match: {sources: {cidrs: [$KNOCKER/32]}}}
YAML
  ip route add default via $ALLOWED
  mount -t bpf bpf /sys/fs/bpf
  kubectl-sluice standalone --policies /etc/sluice/policies &>/run/earlier-boot.log &
  local standalone=$!
  await_output '^uplink .* 1/1 .* True' kubectl-sluice status
  stop $standalone
  rm -r /sys/fs/bpf/sluice
  umount /sys/fs/bpf
  ip address flush dev eth0
  ip link set eth0 down
}

start_knocking() {
  ip -n "$CLIENT" address add $KNOCKER/24 dev eth0
  # The client must not wait for ARP when the machine's address appears.
  ip -n "$CLIENT" neighbour replace $MACHINE lladdr "$(cat /sys/class/net/eth0/address)" dev eth0
  ip netns exec "$CLIENT" ping -q -i 0.05 -I $KNOCKER $MACHINE &>/run/knocks &
  echo $! >/run/knocks.pid
}

test_boot_under_knocking() {
  ip link set eth0 up
  ip address add $MACHINE/24 dev eth0
  # DHCP can deliver the route later than the address.
  sleep 2
  ip route add default via $ALLOWED
  await_output 'uplink +knocker +drop +[1-9]' kubectl-sluice get counters
  kill -INT "$(cat /run/knocks.pid)"
  await_output 'packets transmitted' cat /run/knocks
  grep -q ' 0 received' /run/knocks || fail "the machine answered during the boot"
  echo "the uplink is filtered from the first packet of a boot"
}

test_boot_and_crash() {
  expect_state sluice-standalone active
  expect_drops
  curl --silent --fail --output /dev/null http://127.0.0.1:9465/metrics || fail "a first install does not serve metrics on port 9465"
  systemctl kill --signal KILL sluice-standalone
  expect_replies $BLOCKED 0
  await_output '^1$' property sluice-standalone NRestarts
  await_output '^blocklist .* 1/1 .* True' kubectl-sluice status
  stop_service sluice-standalone
  expect_replies $BLOCKED 0
  kubectl-sluice standalone --detach
  expect_replies $BLOCKED 5
  echo "sluice-standalone starts at boot, and restarts after a crash"
}

test_operator_and_agent() {
  systemctl enable --now sluice-operator
  await_output '^blocklist ' kubectl-sluice status
  [ "$(stat -c %u "/proc/$(property sluice-operator MainPID)")" != 0 ] || fail "the operator runs as root"
  configure_agent
  systemctl enable --now sluice-agent
  expect_drops
}

test_upgrade() {
  local before
  before=$(property sluice-agent MainPID)
  dpkg --install "$package"
  expect_replies $BLOCKED 0
  [ "$(property sluice-agent MainPID)" != "$before" ] || fail "the upgrade did not restart the agent"
  expect_state sluice-standalone inactive
  await_output '^blocklist .* 1/1 .* True' kubectl-sluice status
  echo "an upgrade restarts only the running services"
}

test_conflict_and_purge() {
  systemctl start sluice-standalone
  await_output '^inactive$' property sluice-agent ActiveState
  await_output '^inactive$' property sluice-operator ActiveState
  await_output '^blocklist .* 1/1 .* True' kubectl-sluice status
  dpkg --purge sluice
  expect_state sluice-standalone inactive
  [ -z "$(find /etc/systemd/system -name 'sluice-*')" ] || fail "the purge left a service enabled"
  [ -f /var/lib/sluice-operator/pki/ca.key ] || fail "the purge removed the CA"
  await_output ' 1 received' ip netns exec "$CLIENT" ping -c 1 -W 1 -I $BLOCKED $MACHINE
}

start_guest() {
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  # The emulated guest decompresses slowly. deb.sh installs the original file.
  dpkg-deb --raw-extract "$package" "$scratch/root"
  dpkg-deb --root-owner-group -Znone --build "$scratch/root" "$scratch/sluice.deb" >/dev/null
  BEFORE_SYSTEMD=$(printf '%q ' "$self" "$scratch/sluice.deb" install) TIMEOUT=${TIMEOUT:-1800} \
    "$CHECKOUT/e2e/kernels/boot.sh" 6.1 "$self" "$scratch/sluice.deb" test
}

if [ $# = 1 ]; then start_guest; exit; fi
[[ $HOSTNAME = guest && -d /run/job ]] || fail "the step $2 changes the system, so it runs only in the guest"
if [ "$2" = install ]; then
  install_package
  connect_client
  run_earlier_boot
  start_knocking
  exit
fi

trap '[ $? = 0 ] || journalctl --no-pager --lines 60 --unit "sluice-*"' EXIT
test_boot_under_knocking
test_boot_and_crash
test_operator_and_agent
test_upgrade
test_conflict_and_purge
echo "ok: the services run under $(systemctl --version | sed -n 1p)"
