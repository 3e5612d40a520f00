#!/usr/bin/env bash
# client.sh FULL CLIENT: compares a client build of kubectl-sluice with the full build, and uses it to operate a node.
# A CLIENT that ends in .exe runs under Wine.
set -euo pipefail
# shellcheck source=packaging/tests/sandbox.sh
. "$(dirname "$(readlink -f "$0")")/sandbox.sh"
enter_sandbox "$@"
full=$(readlink -f "$1") program=("$(readlink -f "$2")")
mkdir -p /run/work/policies
cd /run/work

start_wine() {
  export WINEPREFIX=/run/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe=' TMPDIR=/run
  mkdir $WINEPREFIX
  wineserver --persistent
  wine wineboot --init >/run/logs/wine 2>&1
  local library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
  [ -e $library ] || x86_64-w64-mingw32-gcc -shared -o $library "$CHECKOUT/packaging/tests/bcryptprimitives.c"
  program=(wine "${program[@]}")
}

client() { timeout 60 "${program[@]}" "$@"; }

# same CODE ARGUMENT…: both builds must exit with this code and print the same output.
same() {
  local code=$1 by_full=0 by_client=0
  shift
  "$full" "$@" >expected 2>/run/logs/full || by_full=$?
  client "$@" >found 2>/run/logs/client || by_client=$?
  [ "$by_full $by_client" = "$code $code" ] || fail "$*: the full build exits with $by_full, and the client with $by_client"
  diff expected found || fail "$*: the outputs differ"
}

# refuses TEXT ARGUMENT…
refuses() {
  ! client "${@:2}" >/run/logs/client 2>&1 || fail "${*:2} succeeded"
  grep -qF "$1" /run/logs/client || fail "${*:2} does not say '$1'"
}

check_offline() {
  local expression number=0
  write_policy .
  for expression in 'tcp dst port http' 'ip6 net 2001:db8::/32' 'ip proto gre' 'vlan 7 and udp portrange 1-99' \
    'ip[12:4] > 0xf0000000 and len > 100'; do
    echo "  - {name: pcap-$((++number)), action: Drop, match: {pcap: '$expression'}}" >>blocklist.yaml
  done
  echo 'tests: [{name: web, packet: ip / tcp dport=80, expect: {rule: pcap-1}}]' >tests.yaml
  cp "$CHECKOUT/cli/metallb/tests/metallb.yaml" .
  same 0 compile -f blocklist.yaml --instructions -o json
  same 0 explain -f blocklist.yaml 'ip6 src=2001:db8::1 / udp'
  same 0 test -f blocklist.yaml tests.yaml
  same 0 lint -f policies
  same 0 import metallb -f metallb.yaml
  same 2 lint
  await_output 'standalone' client --help
  refuses 'needs Linux' standalone --policies policies
  refuses 'names are never resolved' capture host localhost
}

check_operator() {
  export SLUICE_DATA=state/operator
  "$full" standalone --policies policies --state state --node edge-1 >/run/logs/standalone 2>&1 &
  await_output '^blocklist .* 1/1 .* True' client status
  await_output edge-1 client nodes
  same 0 why $BLOCKED
  client top --once >/dev/null
  refuses 'needs Linux' log-level operator

  client block $ALLOWED --policies policies
  expect_replies $ALLOWED 0
  client unblock $ALLOWED --policies policies
  expect_replies $ALLOWED 5
}

check_captures() {
  ip netns exec $CLIENT ping -q -c 600 -i 0.1 -I $BLOCKED $MACHINE >/dev/null &
  await_output blocked client drops --count 1
  client capture --count 3 --write pings.pcapng icmp
  same 0 simulate -f policies --pcap pings.pcapng
  grep -x '3 Drop' found || fail "simulate does not drop the captured pings"
  same 0 pattern --attack pings.pcapng -o json
  refuses 'is the capture itself' simulate -f policies --pcap pings.pcapng --write ./pings.pcapng
}

[[ $2 != *.exe ]] || start_wine
write_policy policies
check_offline
check_operator
check_captures
echo "ok: the client build agrees with the full build, and operates a node"
