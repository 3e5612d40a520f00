//! Describes policies and packets in the terms of the model, and generates them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

pub const TCP_PORTS: [u16; 3] = [80, 443, 8080];
pub const UDP_PORTS: [u16; 3] = [53, 3478, 5060];
/// Around the limits of the retry test, of a cookie, of trust and of each state of a flow.
const PAUSES_MS: [u64; 16] =
    [1, 1, 10, 60, 140, 140, 300, 800, 1_000, 1_000, 2_200, 5_000, 7_000, 33_000, 150_000, 600_000];

#[derive(Clone, Debug)]
pub struct Policy {
    /// Each rule applies to one port, which implies the protocol.
    pub rules: Vec<(u16, Rule)>,
    /// Its Drop rules spare wanted flows.
    pub is_mitigation: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Count,
    Drop,
    DropUnknown,
    DropUnrequested,
    Challenge,
    Limit { per_second: u64, burst: u64, is_per_source: bool },
}

/// A packet between a remote end and a service, in either direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Packet {
    pub remote: IpAddr,
    pub remote_port: u16,
    pub local: IpAddr,
    pub port: u16,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Datagram,
    /// With its sequence number.
    Syn(u32),
    SynAck,
    Segment,
    /// With its sequence number.
    Reset(u32),
}

#[derive(Clone, Copy, Debug)]
pub enum Event {
    Wait(Duration),
    /// The node sends to the remote end.
    Send(Packet),
    Receive(Packet),
    /// The remote end returns the last cookie that it got for such a SYN.
    Answer(Packet),
}

pub fn policy(random: &mut StdRng) -> Policy {
    let mut rules = Vec::new();
    for port in TCP_PORTS.into_iter().chain(UDP_PORTS) {
        let by_flow = [Rule::DropUnknown, Rule::DropUnknown, Rule::DropUnrequested, Rule::Drop];
        let by_flow = *by_flow.choose(random).unwrap();
        let limit = Rule::Limit {
            per_second: *[2, 50, 4_000].choose(random).unwrap(),
            burst: random.random_range(1..150),
            is_per_source: random.random(),
        };
        let mut own = vec![by_flow, limit, Rule::Count];
        if TCP_PORTS.contains(&port) {
            own.push(Rule::Challenge);
            own.shuffle(random);
        } else {
            // It is not specified whether a datagram renews its flow if an earlier rule drops it.
            own[1..].shuffle(random);
        }
        own.retain(|rule| {
            random.random_bool(if matches!(rule, Rule::Challenge | Rule::DropUnknown) { 0.7 } else { 0.3 })
        });
        rules.extend(own.into_iter().map(|rule| (port, rule)));
    }
    Policy { rules, is_mitigation: random.random() }
}

/// Each episode follows one remote address at one service, so that most events depend on earlier ones.
pub fn events(random: &mut StdRng) -> Vec<Event> {
    let mut events = Vec::new();
    for _ in 0..60 {
        let port = *[TCP_PORTS, UDP_PORTS].as_flattened().choose(random).unwrap();
        let (is_v6, host) = (random.random(), random.random_range(0..12));
        let local = address(is_v6, 200, random.random_range(1..=2));
        let base = Packet {
            remote: address(is_v6, host / 4, host),
            remote_port: 0,
            local,
            port,
            kind: Kind::Datagram,
        };
        if random.random_ratio(1, 8) {
            crowd(base, random, &mut events);
        }
        for _ in 0..random.random_range(3..16) {
            step(base, random, &mut events);
        }
    }
    events
}

fn step(base: Packet, random: &mut StdRng, events: &mut Vec<Event>) {
    let base = Packet { remote_port: *[40_000, 40_000, 40_000, 40_001, 53].choose(random).unwrap(), ..base };
    let is_tcp = TCP_PORTS.contains(&base.port);
    let of = |kinds: &[Kind], random: &mut StdRng| Packet {
        kind: if is_tcp { *kinds.choose(random).unwrap() } else { Kind::Datagram },
        ..base
    };
    match random.random_range(0..12) {
        0 => events
            .push(Event::Send(of(&[Kind::SynAck, Kind::Segment, Kind::Segment, Kind::Reset(0)], random))),
        1 | 2 if is_tcp => {
            let syn = of(&[Kind::Syn(1)], random);
            events.extend([Event::Receive(syn), Event::Answer(syn)]);
        }
        1..=4 => events.push(Event::Wait(Duration::from_millis(*PAUSES_MS.choose(random).unwrap()))),
        _ => {
            let kinds = [
                Kind::Syn(1),
                Kind::Syn(1),
                Kind::Syn(2),
                Kind::SynAck,
                Kind::Segment,
                Kind::Segment,
                Kind::Reset(7),
            ];
            let times = *[1, 1, 1, 1, 1, 1, 1, 2, 2, 3, 120, 330].choose(random).unwrap();
            events.extend(std::iter::repeat_n(Event::Receive(of(&kinds, random)), times));
        }
    }
}

/// More new clients than a budget holds make their attempts together.
fn crowd(base: Packet, random: &mut StdRng, events: &mut Vec<Event>) {
    let kind = if TCP_PORTS.contains(&base.port) {
        *[Kind::Syn(1), Kind::Segment].choose(random).unwrap()
    } else {
        Kind::Datagram
    };
    let (changes_port, pause) = (random.random_ratio(1, 3), *[140, 800, 800].choose(random).unwrap());
    for attempt in 0..4 {
        let remote_port = 50_000 + attempt * u16::from(changes_port);
        let client =
            |host| Packet { remote: address(base.local.is_ipv6(), 100, host), remote_port, kind, ..base };
        events.extend((0..=240).map(client).map(Event::Receive));
        events.push(Event::Wait(Duration::from_millis(pause)));
    }
}

/// A network is a /24 or a /48.
pub fn address(is_v6: bool, network: u8, host: u8) -> IpAddr {
    if is_v6 {
        Ipv6Addr::new(0x2001, 0xdb8, network.into(), host.into(), 0, 0, 0, 1).into()
    } else {
        Ipv4Addr::new(198, 18, network, host).into()
    }
}
