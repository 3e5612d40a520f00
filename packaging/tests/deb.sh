#!/usr/bin/env bash
# deb.sh PACKAGE: installs the Debian package in a sandbox, drops packets with each service, and purges the package.
# systemd checks the units but does not run them. start_service runs their commands with the same settings and capabilities.
set -euo pipefail
# shellcheck source=packaging/tests/sandbox.sh
. "$(dirname "$(readlink -f "$0")")/sandbox.sh"
enter_sandbox "$@"

# Keeps all changes to /usr and /etc in memory, and gives dpkg an empty database.
make_root_disposable() {
  local directory
  for directory in usr etc; do
    mkdir -p "/run/overlay/$directory"/{upper,work}
    mount -t overlay overlay "/$directory" \
      -o "lowerdir=/$directory,upperdir=/run/overlay/$directory/upper,workdir=/run/overlay/$directory/work"
  done
  mkdir /var/lib/dpkg
}

# setting UNIT KEY
setting() { sed -n "s/^$2=//p" "/usr/lib/systemd/system/$1.service"; }

# start_service UNIT: replaces the calling shell, so run it in the background.
start_service() {
  local state capabilities user=0 settings
  state=/var/lib/$(setting "$1" StateDirectory)
  capabilities=$(setting "$1" CapabilityBoundingSet | sed -E 's/ ?CAP_([A-Z_]+)/,+\L\1/g')
  [ "$(setting "$1" DynamicUser)" != yes ] || user=61184
  install -d -o $user -g $user "$state"
  settings=$(setting "$1" EnvironmentFile)
  exec env -i setpriv --reuid $user --regid $user --clear-groups --no-new-privs --bounding-set "-all$capabilities" \
    sh -ac ". ${settings#-}; exec $(setting "$1" ExecStart)" >"/run/logs/$1" 2>&1
}

test_standalone() {
  start_service sluice-standalone &
  expect_drops
  stop $!
  expect_replies $BLOCKED 0
  kubectl-sluice standalone --detach
  expect_replies $BLOCKED 5
}

test_operator_and_agent() {
  start_service sluice-operator &
  local operator=$!
  await_output '^blocklist ' kubectl-sluice status
  configure_agent
  start_service sluice-agent &
  expect_drops
  stop $!
  stop $operator
  sluice-agent detach
  expect_replies $BLOCKED 5
}

cp "$1" /run/sluice.deb
hide_checkout
make_root_disposable
export PATH=/usr/sbin:/usr/bin
dpkg --log /run/logs/dpkg --install /run/sluice.deb
problems=$(dpkg --verify sluice && systemd-analyze verify /usr/lib/systemd/system/sluice-*.service 2>&1) || fail "$problems"
[ -z "$problems" ] || fail "$problems"
grep -q '^glibc [0-9]' /usr/share/doc/sluice/copyright || fail "the package has no licence notices"
await_output '^standalone$' kubectl_complete-sluice stan

drop_in=/etc/systemd/system/sluice-standalone.service.d/metrics-port.conf
grep -qx 'Environment=SLUICE_METRICS=127.0.0.1:9465' $drop_in || fail "a first install does not leave port 9090 to Prometheus"
# An upgrade must not add the file to an installation that lacks it.
rm $drop_in
dpkg --log /run/logs/dpkg --install /run/sluice.deb
[ ! -e $drop_in ] || fail "an upgrade has moved the metrics port"

write_policy /etc/sluice/policies
test_standalone
test_operator_and_agent

start_service sluice-standalone &
expect_drops
stop $!
dpkg --log /run/logs/dpkg --install /run/sluice.deb
expect_replies $BLOCKED 0
dpkg --log /run/logs/dpkg --purge sluice
expect_replies $BLOCKED 5
for file in /usr/bin/kubectl-sluice /etc/default/sluice-agent /etc/systemd/system/sluice-operator.service.d; do [ ! -e $file ] || fail "the purge left $file"; done
[ -f /var/lib/sluice-operator/pki/ca.key ] || fail "the purge removed the CA"
echo "ok: the Debian package drops packets with each service"
