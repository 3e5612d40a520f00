#!/usr/bin/env bash
# Connects the nodes' pod networks as Flannel does: through a VXLAN device on port 8472, with masquerading for other destinations.
# Usage: overlay.sh NODE...
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$(readlink -f "$0")")/lib.sh"
lan=${CONTROL_PLANE_IP%.*} own=10

mac() { printf 02:00:0a:f4:%02x:00 "$1"; }

for node in "$@"; do
  own=$((own + 1)) ns=$CLUSTER.$node
  ip -n "$ns" link add flannel.1 address "$(mac $own)" mtu 1450 up type vxlan id 1 local "$lan.$own" dev eth0 dstport 8472 nolearning
  ip -n "$ns" addr add "10.244.$own.0/32" dev flannel.1
  for other in $(seq 11 $((10 + $#))); do
    [ "$other" != $own ] || continue
    ip -n "$ns" neigh add "10.244.$other.0" lladdr "$(mac "$other")" dev flannel.1
    bridge -n "$ns" fdb add "$(mac "$other")" dev flannel.1 dst "$lan.$other"
    ip -n "$ns" route add "10.244.$other.0/24" via "10.244.$other.0" dev flannel.1 onlink
  done
  in_netns "$ns" iptables -t nat -A POSTROUTING -s 10.244.0.0/16 ! -d 10.244.0.0/16 -j MASQUERADE --random-fully
done
