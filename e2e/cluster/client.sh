#!/usr/bin/env bash
# Adds the namespace CLUSTER.client, at 198.51.100.2 and 2001:db8::2, to a running cluster.
#
# The control plane's namespace is the router between the client and the nodes' LAN. It has no route out of the cluster.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/lib.sh"
client=$CLUSTER.client

ip netns add "$client"
ip -n "$client" link set lo up
ip -n "$CONTROL_PLANE" link add v-client type veth peer name eth0 netns "$client"
ip -n "$CONTROL_PLANE" link set v-client up
ip -n "$client" link set eth0 up
ip -n "$CONTROL_PLANE" addr add 198.51.100.1/24 dev v-client
ip -n "$client" addr add 198.51.100.2/24 dev eth0
ip -n "$client" route add default via 198.51.100.1
if dual_stack; then
  ip -n "$CONTROL_PLANE" addr add 2001:db8::1/64 dev v-client
  ip -n "$client" addr add 2001:db8::2/64 dev eth0 nodad
  ip -n "$client" route add default via 2001:db8::1
fi

# XDP does not complete offloaded checksums, and a veth receives XDP_TX frames only if it has GRO on.
for host in "$STATE"/nodes/* client; do
  in_netns "$CLUSTER.${host##*/}" ethtool -K eth0 tx off >/dev/null
  in_netns "$CONTROL_PLANE" ethtool -K "v-${host##*/}" tx off gro on >/dev/null
done
