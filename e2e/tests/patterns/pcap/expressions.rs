//! The expressions that are compared with tcpdump. None has a host name.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const GENERATED: usize = 360;

/// Terms that do not move the offsets of later terms. Semicolons separate them.
const TERMS: &str = r"
    ip; ip6; arp; rarp; tcp; udp; sctp; icmp; icmp6; igmp; igrp; pim; vrrp; carp; ah; esp; atalk; aarp; decnet; lat; sca; moprc; mopdl
    iso; clnp; esis; isis; l1; l2; iih; lsp; snp; csnp; psnp; stp; ipx; netbeui; pppoed; llc; llc i; llc s; llc u; llc ui; llc rr; llc xid
    host 192.0.2.1; src host 192.0.2.1; dst 198.51.100.77; src and dst net 192.0.0.0/2; src or dst host 10.0.0.1; ip host 192.0.2.1
    arp host 192.0.2.1; rarp dst host 198.51.100.77; net 192.0.2; net 10; dst net 198.51.100.0/24; net 192.0.2.0 mask 255.255.255.128
    host 2001:db8:1::1; ip6 dst host 2001:db8::77; net 2001:db8::/48; src net fe80::/10; ip6 net ::/1; host ::ffff:192.0.2.1
    ether host 02:00:00:00:00:01; ether src 2:0:5e:0:0:7; ether dst ff-ff-ff-ff-ff-ff; ether src 0200.0000.0001; decnet src 1.2
    broadcast; multicast; ether broadcast; ether multicast; ip broadcast; ip multicast; ip6 multicast; decnet host 1.1
    port 53; tcp port 80; udp dst port 53; src port 443; sctp port 80; src and dst port 80; port domain; tcp dst port http; port ntp
    portrange 1-1023; udp portrange 8000-8100; tcp src portrange 40000-65535; dst portrange 81-79; tcp portrange ssh-http
    proto 47; ip proto 6; ip6 proto 17; ip proto \udp; proto \icmp; proto \gre; ether proto 0x86dd; ether proto \arp; ether proto \stp
    ether proto \atalk; ether proto 0xfe; iso proto \clnp; iso proto 0x83; less 60; greater 100; len = 54; len != 60; length >= 74
    byte 23 = 6; byte 22 < 64; byte 22 > 64; ether[0] & 1 != 0; link[12:2] > 1500; ip[0] & 0xf > 5; ip[6:2] & 0x3fff != 0; ip[8] <= 3
    ip[12:4] >= 0xc0000201; ip[16:4] < 0x80000000; ip6[6] == 44; ip6[7] = 0100; arp[7] = 1; udp[8] & 7 = 7; udp[4:2] > 12; sctp[0:2] = 53
    tcp[tcpflags] & (tcp-syn|tcp-ack) = tcp-syn; tcp[13] & tcp-push != 0; icmp[icmptype] = icmp-echo; icmp[icmpcode] = 0; igmp[0] = 17
    icmp6[icmp6type] = icmp6-echo; pim[0] > 0; vrrp[1] = 0x11";

const COMPOUNDS: &str = r"
    udp src port 123 and udp[8] & 7 = 7; not ip; ! tcp && ! udp; tcp || icmp; not (tcp or udp) and ip; tcp or udp and port 53
    port 53 or 80 or 443; host 192.0.2.1 and not 198.51.100.77; dst port (53 or 80); src net 10 or 192.0.2; not not arp; 1 = 1
    vlan; vlan 10; vlan 100 and vlan 10; vlan and ip; vlan and udp port 53; vlan and vlan and tcp; ip or (vlan and ip); not vlan and tcp
    vlan and ip[9] = 6; vlan and mpls and ip; mpls; mpls 100; mpls 200 and mpls 100; mpls and ip6; mpls and mpls and host 192.0.2.1
    pppoes; pppoes 7; pppoes and ip; pppoes and udp port 53; pppoes and ppp proto 0x57; geneve; geneve 7; geneve and tcp port 80
    geneve and ip6; geneve 7 and udp[2:2] = 53; geneve and ether src 02:00:00:00:00:01
    ip6 protochain 6; ip6 protochain \udp; ip protochain 6; protochain 17; not protochain 58; protochain 44 or protochain 1
    vlan and protochain 17; ip6 protochain 6 and ip6[6] != 6
    tcp[((tcp[12] & 0xf0) >> 2):4] = 0x47455420; ip[2:2] - ((ip[0] & 0xf) << 2) - ((tcp[12] & 0xf0) >> 2) != 0; ether[len - 1] = 0x61
    ip[2:2] + 14 = len; len % 4 = 2; len / ip[1] >= 0; 100 % ip[1] < 100; 1 << ip[8] != 0; 0xffffffff >> ip[9] = 0; -ip[8] = -64
    ip[12:4] * ip[16:4] > 0x7fffffff; ip[12:4] ^ ip[16:4] > 0x6000000; ip[8] - 65 > 255; ip[8] | ip[9] = 70; ip[ip[ip[0] & 3] & 7] = 0
    ether[0xffffffff] = 0 or ip; ether[65535] = 0 or ip; ip[0 - ip[9]] >= 0; not ether[70] = 0; ether[70] = 0 or tcp; tcp or ether[70] = 0
    ip[0] + (ip[1] + (ip[2] + (ip[3] + (ip[8] + (ip[9] + (ip[12] + len)))))) > 400";

fn split(list: &'static str) -> Vec<&'static str> {
    list.split([';', '\n']).map(str::trim).filter(|expression| !expression.is_empty()).collect()
}

/// Returns the expressions that cover the grammar. All are valid.
pub fn written() -> BTreeSet<String> {
    [split(TERMS), split(COMPOUNDS)].concat().into_iter().map(String::from).collect()
}

/// Adds generated expressions. A few are invalid, for example because they match no packet.
pub fn all() -> BTreeSet<String> {
    let mut generator = Generator { rng: StdRng::seed_from_u64(1), terms: split(TERMS) };
    written().into_iter().chain((0..GENERATED).map(|_| generator.expression())).collect()
}

struct Generator {
    rng: StdRng,
    terms: Vec<&'static str>,
}

impl Generator {
    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices.choose(&mut self.rng).expect("a choice")
    }

    fn expression(&mut self) -> String {
        let prefix = if self.rng.random_bool(0.15) {
            self.pick(&["vlan and ", "ip6 or vlan and ", "pppoed or "])
        } else {
            ""
        };
        let depth = self.rng.random_range(1..4);
        format!("{prefix}{}", self.condition(depth))
    }

    fn condition(&mut self, depth: u32) -> String {
        let negation = self.pick(&["", "", "", "not "]);
        if depth > 0 {
            let (left, joint) = (self.condition(depth - 1), self.pick(&["and", "or", "&&", "||", "or"]));
            let right_depth = self.rng.random_range(0..depth);
            return format!("{negation}({left} {joint} {})", self.condition(right_depth));
        }
        if self.rng.random_bool(0.6) {
            return format!("{negation}{}", self.terms.choose(&mut self.rng).expect("a term"));
        }
        let (left, relation) = (self.number(2), self.pick(&["=", "!=", "<", "<=", ">", ">="]));
        format!("{negation}({left} {relation} {})", self.number(1))
    }

    fn number(&mut self, depth: u32) -> String {
        match self.rng.random_range(if depth == 0 { 0..5 } else { 0..10 }) {
            0 | 1 => self.pick(&["1", "2", "6", "17", "31", "0xff", "0x80000000", "len"]).into(),
            2..5 => {
                let layer = self.pick(&["ether", "ether", "ip", "ip", "ip6", "tcp", "udp"]);
                format!("{layer}[{}{}]", self.rng.random_range(0..24), self.pick(&["", ":1", ":2", ":4"]))
            }
            5 => format!("{}[{} & 31]", self.pick(&["ether", "ip", "udp"]), self.number(depth - 1)),
            6 => format!("(-{})", self.number(depth - 1)),
            _ => {
                let (left, operator) = (
                    self.number(depth - 1),
                    self.pick(&["+", "-", "*", "/", "%", "&", "|", "^", "<<", ">>"]),
                );
                format!("({left} {operator} {})", self.number(depth - 1))
            }
        }
    }
}
