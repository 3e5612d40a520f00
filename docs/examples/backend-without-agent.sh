#!/bin/sh
# Prepares a Linux host without an agent as a backend. Run it as root for each VIP, after every boot.
#
#   backend-without-agent.sh 203.0.113.10        for forwarding.mode IPIP
#   backend-without-agent.sh 2001:db8::10 gue    for forwarding.mode GUE
#
# The tunnel devices accept packets from any sender. Use a firewall to limit IP protocols 4 and 41, and UDP port 6080, to the
# load balancer nodes.
set -eu
case $#:${2:-} in
  1: | 2:gue) vip=$1 mode=${2:-ipip} ;;
  *) echo "usage: $0 VIP [gue]" >&2; exit 2 ;;
esac

case $vip in
  *:*) family=6 module=sit device=sit0 ;;
  *) family=4 module=ipip device=tunl0 ;;
esac

# Makes a tunnel device receive the VIP's packets. The host never chooses the VIP as the source of its own connections.
receive_on() {
  if [ "$family" = 6 ]; then
    ip address replace "$vip/128" dev "$1" preferred_lft 0
  else
    # The kernel uses the higher of this value and net.ipv4.conf.all.rp_filter, so 2 (loose) overrides 1 (strict).
    # The loose filter rejects every packet on a device without an address. The VIP therefore goes here and not on lo.
    sysctl -qw "net.ipv4.conf.$1.rp_filter=2"
    ip address replace "$vip/32" dev "$1" scope host
  fi
  ip link set "$1" up
}

# Removes the UDP header of GUE and passes the rest to the tunnel devices. The argument is -6 for IPv6.
receive_gue() {
  [ "$mode" = gue ] || return 0
  modprobe fou
  ip fou show | grep -qx "port 6080 gue${1:+ $1}" || ip fou add port 6080 gue "$@"
}

# Neighbours must not learn the VIP from this host's ARP replies or requests.
[ "$family" = 6 ] || sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2

# Tunnels to the host's IPv4 address.
modprobe "$module"
receive_on "$device"
receive_gue

# Tunnels to the host's IPv6 address.
if [ "$(sysctl -ne net.ipv6.conf.default.disable_ipv6)" = 0 ]; then
  modprobe ip6_tunnel
  ip -6 tunnel change ip6tnl0 mode any
  receive_on ip6tnl0
  receive_gue -6
fi
