//! The defaults of this suite's frames and policies.

use sluice_frames::{Extension, Ipv4, Ipv6, udp_carrying};
pub use sluice_frames::{ethernet, tag, tcp};
use sluice_interpret::{NodeContext, Outcome, evaluate};
use sluice_policy::*;

pub struct V4 {
    pub source: &'static str,
    pub destination: &'static str,
    pub ttl: u8,
    pub class: u8,
    pub fragment: u16,
    pub options: Vec<u8>,
}

impl Default for V4 {
    fn default() -> Self {
        V4 {
            source: "192.0.2.1",
            destination: "198.51.100.1",
            ttl: 64,
            class: 0,
            fragment: 0,
            options: Vec::new(),
        }
    }
}

impl V4 {
    pub fn frame(&self, protocol: u8, payload: &[u8]) -> Vec<u8> {
        let header = Ipv4 {
            source: self.source.parse().unwrap(),
            destination: self.destination.parse().unwrap(),
            ttl: self.ttl,
            tos: self.class,
            fragment: self.fragment,
            options: self.options.clone(),
            ..Ipv4::default()
        };
        header.frame(protocol, payload)
    }
}

pub struct V6 {
    pub source: &'static str,
    pub destination: &'static str,
    pub hop_limit: u8,
    pub class: u8,
    /// Number and bytes of each extension header; the first byte is filled in.
    pub extensions: Vec<(u8, Vec<u8>)>,
}

impl Default for V6 {
    fn default() -> Self {
        V6 {
            source: "2001:db8::1",
            destination: "2001:db8::2",
            hop_limit: 64,
            class: 0,
            extensions: Vec::new(),
        }
    }
}

impl V6 {
    pub fn frame(&self, protocol: u8, payload: &[u8]) -> Vec<u8> {
        let extension =
            |(number, bytes): &(u8, Vec<u8>)| Extension { number: *number, rest: bytes[1..].to_vec() };
        let header = Ipv6 {
            source: self.source.parse().unwrap(),
            destination: self.destination.parse().unwrap(),
            hop_limit: self.hop_limit,
            traffic_class: self.class,
            extensions: self.extensions.iter().map(extension).collect(),
            ..Ipv6::default()
        };
        header.frame(protocol, payload)
    }
}

/// An IPv6 fragment header; the offset counts 8 bytes.
pub fn fragment_header(offset: u16, more: bool) -> (u8, Vec<u8>) {
    let [high, low] = (offset << 3 | u16::from(more)).to_be_bytes();
    (44, vec![0, 0, high, low, 0, 0, 0, 9])
}

pub fn udp(source: u16, destination: u16) -> Vec<u8> {
    udp_carrying(source, destination, b"data")
}

pub fn object(name: &str) -> ObjectRef {
    ObjectRef {
        kind: "XdpFilter".into(),
        namespace: String::new(),
        name: name.into(),
        uid: format!("uid-{name}"),
        generation: 1,
    }
}

pub fn filter(name: &str, rules: Vec<Rule>) -> Filter {
    Filter {
        object: object(name),
        nodes: NodeSelector::default(),
        interfaces: eth0(),
        attach: AttachMode::Auto,
        hook: Hook::Xdp,
        mode: Mode::Enforce,
        priority: 0,
        default_action: Action::Next,
        malformed: Malformed::Pass,
        allow_established: false,
        expires: None,
        rollout: None,
        steering: Vec::new(),
        upstream: None,
        standby: None,
        rules: rules.into(),
    }
}

pub fn eth0() -> Interfaces {
    Interfaces { names: vec!["eth0".into()], ..Interfaces::default() }
}

/// Builds a rule with the API's default for later fragments.
pub fn rule(name: &str, action: Action, matches: Match) -> Rule {
    let later_fragments =
        if action == Action::Pass { LaterFragments::MatchL3 } else { LaterFragments::NoMatch };
    Rule {
        name: name.into(),
        action,
        mode: Mode::Enforce,
        later_fragments,
        matches,
        sparing: Sparing::Nothing,
        logging: Default::default(),
    }
}

pub fn prefixes(prefixes: &[&str], except: &[&str]) -> Option<PrefixSet> {
    let mut set = PrefixSet::default();
    for text in prefixes {
        match text.parse() {
            Ok(prefix) => set.v4.push(prefix),
            Err(_) => set.v6.push(text.parse().unwrap()),
        }
    }
    for text in except {
        match text.parse() {
            Ok(prefix) => set.except_v4.push(prefix),
            Err(_) => set.except_v6.push(text.parse().unwrap()),
        }
    }
    Some(set)
}

pub fn ports(first: u16, last: u16) -> Vec<PortRange> {
    vec![PortRange { first, last }]
}

pub fn world(filters: Vec<Filter>) -> NodeContext {
    NodeContext { filters, ..NodeContext::default() }
}

pub fn on_eth0<'w>(world: &'w NodeContext, frame: &[u8]) -> Outcome<'w> {
    evaluate(world, "eth0", frame)
}

/// Whether one Drop rule with this match drops the frame.
pub fn hits(matches: Match, frame: &[u8]) -> bool {
    let world = world(vec![filter("f", vec![rule("r", Action::Drop, matches)])]);
    on_eth0(&world, frame).rule == Some("r")
}

/// Like [`hits`], with an explicit setting for later fragments.
pub fn hits_later(matches: Match, later_fragments: LaterFragments, frame: &[u8]) -> bool {
    let rule = Rule { later_fragments, ..rule("r", Action::Drop, matches) };
    on_eth0(&world(vec![filter("f", vec![rule])]), frame).rule == Some("r")
}
