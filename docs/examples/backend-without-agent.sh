#!/bin/sh
# Prepares a Linux host without an agent as a backend. Run it as root for each VIP, after every boot.
#
#   backend-without-agent.sh 203.0.113.10 192.0.2.1 192.0.2.2      for forwarding.mode IPIP
#   backend-without-agent.sh 2001:db8::10 gue 2001:db8:1::/64      for forwarding.mode GUE
#
# The last arguments are the addresses or prefixes of the load balancer nodes. An nftables table drops IP protocols 4 and 41, and
# with GUE also UDP port 6080, from all other senders. If the host has other tunnels of these kinds, list their peers too.
set -eu
usage() {
  echo "usage: $0 VIP [gue] BALANCER..." >&2
  exit 2
}
[ $# -ge 2 ] || usage
vip=$1
shift
mode=ipip
if [ "$1" = gue ]; then
  mode=gue
  shift
fi
[ $# -ge 1 ] || usage

case $vip in
  *:*) family=6 module=sit device=sit0 ;;
  *) family=4 module=ipip device=tunl0 ;;
esac

# Prints the commands that add the arguments to the allowed senders. The senders of earlier runs stay.
firewall() {
  cat <<END
table inet sluice_backend {
  set senders4 { type ipv4_addr; flags interval; auto-merge; }
  set senders6 { type ipv6_addr; flags interval; auto-merge; }
  chain tunnels { type filter hook input priority filter; }
  chain gue { type filter hook input priority filter; }
}
END
  for sender; do
    case $sender in
      *:*) echo "add element inet sluice_backend senders6 { $sender }" ;;
      *) echo "add element inet sluice_backend senders4 { $sender }" ;;
    esac
  done
  drop_from_strangers tunnels 'meta l4proto { 4, 41 }'
  [ "$mode" != gue ] || drop_from_strangers gue 'udp dport 6080'
}

# Prints the commands that fill a chain. The arguments are the chain and the packets.
drop_from_strangers() {
  echo "flush chain inet sluice_backend $1"
  echo "add rule inet sluice_backend $1 $2 ip saddr != @senders4 drop"
  echo "add rule inet sluice_backend $1 $2 ip6 saddr != @senders6 drop"
}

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

# The tunnel devices accept any sender, so the firewall comes first.
firewall "$@" | nft -f -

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
