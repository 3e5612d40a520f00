//! Lists the packets of the worst case. Each leaves the fast path in another way, or is the usual packet beside one that does.

use std::net::{Ipv4Addr, Ipv6Addr};

use anyhow::bail;
use sluice_datapath::bench::{Flows, Repeatable};
use sluice_datapath::test_run::XdpAction::{self, Drop, Tx};
use sluice_e2e::packets::typical::MAC;
use sluice_frames::{Extension, Ipv4, Ipv6, icmp, patched, tag, tcp_with, udp_of, udp_with};
use sluice_plan::protocol::{TCP, UDP};

use crate::defences::packets::{CLOSED_PORT, FLOODED_PORT, NODE4, NODE6};
use crate::defences::site::{
    CLIENT, CLIENT_PORT, DRAINING_VIP, LIMITED_PORT, MANY_RULES, SETTLED_VIP, SSH_PORT, Site, UDP_PORTS,
    VERY_MANY_RULES,
};
use crate::defences::timing::time;

const DNS_PORT: u16 = 53;
const ICMP: u8 = 1;
/// A protocol number for experiments (RFC 3692).
const UNUSED_PROTOCOL: u8 = 253;
const ECHO_REQUEST: u8 = 8;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const PSH: u8 = 0x08;
const ACK: u8 = 0x10;
/// Three options "no operation", and the end of the list.
const IP_OPTIONS: [u8; 4] = [1, 1, 1, 0];
/// Half as many must make the program queue its attempts.
const TIMED: u32 = 1_200_000;
const SINGLE_RUNS: usize = 200;
/// A defence lets a trickle through, and a capacity or a regular gets its rate.
const MAX_WRONG_RUNS: usize = 80;

pub struct Case {
    pub name: &'static str,
    pub frame: Vec<u8>,
    pub flows: Flows,
    /// Nearly all packets get one of these verdicts.
    pub verdicts: &'static [XdpAction],
    pub is_tcp: bool,
    /// The number of filter rules on the node.
    pub rules: u16,
}

/// The first case is the reference of all others.
pub fn all() -> Vec<Case> {
    [syns(), segments(), other_packets()].into_iter().flatten().collect()
}

fn syns() -> Vec<Case> {
    let syn = |name, header, port| Case::tcp(name, &header, port, SYN).answered();
    let plain = |name| syn(name, to(NODE4), FLOODED_PORT);
    // One network gets few challenges.
    let from_few = |name, source, source_bytes| Case {
        flows: Flows::Chosen { source_bytes, keeps_port: false, is_repeated: false },
        verdicts: &[Drop, Tx],
        ..syn(name, Ipv4 { source, ..to(NODE4) }, FLOODED_PORT)
    };
    vec![
        plain("SYN"),
        syn("SYN at port 22", to(NODE4), SSH_PORT),
        syn("SYN at a port with a capacity", to(NODE4), LIMITED_PORT),
        syn("SYN at a VIP", to(SETTLED_VIP), FLOODED_PORT),
        syn("SYN at a draining slot", to(DRAINING_VIP), FLOODED_PORT),
        plain("SYN with a VLAN tag").tagged(),
        syn("SYN with IP options", Ipv4 { options: IP_OPTIONS.into(), ..to(NODE4) }, FLOODED_PORT),
        Case {
            flows: Flows::Chosen { source_bytes: 4, keeps_port: false, is_repeated: true },
            ..plain("SYN, each sent twice")
        },
        from_few("SYN from a trusted source", CLIENT, 0),
        from_few("SYN from the cluster's /16", NODE4, 2),
        Case { rules: MANY_RULES, ..plain("SYN beside 100 rules") },
        Case { rules: VERY_MANY_RULES, ..plain("SYN beside 2,000 rules") },
    ]
}

fn segments() -> Vec<Case> {
    let ack = |name, destination, port| Case::tcp(name, &to(destination), port, ACK);
    let request =
        Case::tcp("request above a capacity", &Ipv4 { source: CLIENT, ..to(NODE4) }, LIMITED_PORT, PSH | ACK);
    vec![
        ack("unknown ACK", NODE4, FLOODED_PORT),
        ack("ACK at port 22", NODE4, SSH_PORT),
        ack("ACK at a VIP", SETTLED_VIP, FLOODED_PORT),
        // The node asks the slot's previous backend.
        ack("ACK at a draining slot", DRAINING_VIP, FLOODED_PORT).answered(),
        Case { rules: MANY_RULES, ..ack("ACK beside 100 rules", NODE4, FLOODED_PORT) },
        Case::tcp("RST while SYNs are challenged", &to(NODE4), FLOODED_PORT, RST),
        Case { flows: Flows::One, ..request },
    ]
}

fn other_packets() -> Vec<Case> {
    let datagram = |name, source, port| {
        Case::new(name, Ipv4 { source, ..to(NODE4) }.frame(UDP, &udp_of(CLIENT_PORT, port, 32)))
    };
    let from_one = |case| Case {
        flows: Flows::Chosen { source_bytes: 0, keeps_port: false, is_repeated: false },
        ..case
    };
    let [open_port, other_open_port] = UDP_PORTS;
    let fragment = |offset, has_more| Ipv6 {
        source: Ipv6Addr::new(0x2a00, 0, 0, 0, 0, 0, 0, 1),
        destination: NODE6,
        ..Ipv6::behind(vec![Extension::fragment(offset, has_more)])
    };
    let reflected = [udp_with(DNS_PORT, CLOSED_PORT, 3_000), vec![0; 16]].concat();
    vec![
        datagram("UDP at a closed port", CLIENT, CLOSED_PORT),
        datagram("junk at an open UDP port", CLIENT, open_port),
        from_one(datagram("junk from a regular", CLIENT, open_port)),
        from_one(datagram("junk from one heavy source", Ipv4Addr::new(192, 0, 2, 9), other_open_port)),
        Case::new("first IPv6 fragment of a reflection", fragment(0, true).frame(UDP, &reflected)),
        Case::new("later IPv6 fragment", fragment(185, false).frame(UDP, &[0; 32])),
        Case::new("ping", to(NODE4).frame(ICMP, &[icmp(ECHO_REQUEST, 0), vec![0; 32]].concat())),
        Case::new("protocol without a receiver", to(NODE4).frame(UNUSED_PROTOCOL, &[0; 40])),
    ]
}

fn to(destination: Ipv4Addr) -> Ipv4 {
    Ipv4 { destination, ..Ipv4::default() }
}

impl Case {
    /// Sends a burst. Returns what is wrong if the node does not defend itself against it yet.
    pub fn flood(&self, site: &Site) -> anyhow::Result<Option<String>> {
        site.send_burst(&self.frame, &self.flows)?;
        site.with_program(&self.frame, &self.flows, |program, ingress| {
            self.wrong_verdicts(site, program, ingress)
        })
    }

    /// Returns the nanoseconds for one packet.
    pub fn cost(&self, site: &Site) -> anyhow::Result<f64> {
        site.with_program(&self.frame, &self.flows, |program, ingress| {
            let cost = time(program, &self.frame, ingress, TIMED, || ())?;
            if let Some(problem) = self.wrong_verdicts(site, program, ingress)? {
                bail!(problem);
            }
            Ok(cost)
        })
    }

    /// Runs single packets, and describes the result if too few get a verdict of the case.
    fn wrong_verdicts(
        &self,
        site: &Site,
        program: &Repeatable,
        ingress: u32,
    ) -> anyhow::Result<Option<String>> {
        let mut wrong = Vec::new();
        for _ in 0..SINGLE_RUNS {
            let verdict = program.run(&self.frame, 1, ingress)?;
            if !self.verdicts.contains(&verdict) {
                wrong.push(verdict);
            }
        }
        if wrong.len() <= MAX_WRONG_RUNS {
            return Ok(None);
        }
        let count = wrong.len();
        let example = wrong[0];
        Ok(Some(format!(
            "{}, {:?}: {count} of {SINGLE_RUNS} packets get a verdict like {example:?}",
            self.name, site.variant
        )))
    }

    /// Returns the case of a frame with random sources, which the node drops.
    fn new(name: &'static str, frame: Vec<u8>) -> Case {
        Case {
            name,
            frame: patched(frame, 0, &MAC),
            flows: Flows::Chosen { source_bytes: 4, keeps_port: false, is_repeated: false },
            verdicts: &[Drop],
            is_tcp: false,
            rules: 0,
        }
    }

    /// The segment has 40 bytes, like the SYN of a Linux client.
    fn tcp(name: &'static str, header: &Ipv4, port: u16, flags: u8) -> Case {
        let mut segment = tcp_with(CLIENT_PORT, port, flags, if flags == SYN { 10 } else { 5 });
        segment.resize(40, 0);
        Case { is_tcp: true, ..Case::new(name, header.frame(TCP, &segment)) }
    }

    fn answered(self) -> Case {
        Case { verdicts: &[Tx], ..self }
    }

    fn tagged(self) -> Case {
        Case { frame: tag(0x8100, 100, &self.frame), ..self }
    }
}
