//! A simulated node with one guard. It applies the armed rules roughly as the data plane does.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use sluice_flood::detect::CapturedPacket;
use sluice_flood::mine::{Packet, Reaction};
use sluice_flood::standby::{Armed, Connection, Guard, Node, NodeSample, Traffic, Treatment, Truncated};
use sluice_frames::{Ipv4, tcp, udp_of};
use sluice_plan::{Standby, StandbyDefence};

pub const NODE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);
pub const POD: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 77);
pub const THRESHOLD: u32 = 20_000;
pub const INTERVAL: i64 = 50;
/// Samples of each stream in one interval.
pub const SAMPLES: u32 = 50;

/// Packets of one kind. Each is the first of its flow.
#[derive(Clone, Copy)]
pub struct Stream {
    pub to: Ipv4Addr,
    pub protocol: u8,
    /// Makes the transport header from the packet's number.
    pub header: fn(u32) -> Vec<u8>,
    pub is_later_fragment: bool,
    pub sources: u32,
    pub per_second: u32,
    /// The node's reaction, and the milliseconds after which it comes. A SYN is answered at once.
    pub reaction: (Reaction, i64),
    pub treatment: Treatment,
    /// The sender of a dropped packet gets in with its next one.
    pub retries: bool,
    /// The packets pass every test.
    pub is_admitted: bool,
}

pub const SYNS: Stream = Stream {
    to: NODE,
    protocol: 6,
    header: |number| tcp(number as u16 | 0x8000, 443, 0x02),
    is_later_fragment: false,
    sources: 1 << 20,
    per_second: 3 * THRESHOLD,
    reaction: (Reaction::Answered, 0),
    treatment: Treatment::Passed,
    retries: false,
    is_admitted: false,
};
pub const ACKS: Stream = Stream {
    header: |number| tcp(number as u16 | 0x8000, 443, 0x10),
    reaction: (Reaction::Rejected, 0),
    ..SYNS
};
pub const DATAGRAMS: Stream = Stream {
    protocol: 17,
    header: |number| udp_of(number as u16 % 8 + 50_000, 7777, 100),
    reaction: (Reaction::Unanswered, 0),
    ..SYNS
};
pub const PLAYERS: Stream = Stream { per_second: 1_000, reaction: (Reaction::Answered, 0), ..DATAGRAMS };
pub const NTP_REPLIES: Stream = Stream { header: |_| udp_of(123, 7777, 440), ..DATAGRAMS };

#[derive(Default)]
pub struct Facts {
    pub sockets: BTreeSet<u16>,
    pub host_ports: BTreeSet<u16>,
    pub has_cni_program: bool,
    pub has_leader: bool,
    pub connections: Vec<Connection>,
    pub sends_full_datagrams: bool,
    pub serves_dns_over_tcp: bool,
    pub has_dns_over_tcp_clients: bool,
    /// Whether a source whose packet was dropped then connects over TCP.
    pub sources_come_back: bool,
    pub trusted: BTreeSet<IpAddr>,
    /// The time since the UDP servers last sent.
    pub silence: Option<i64>,
    /// By flow: the reaction, its delay, and whether a first answer comes at once.
    pub reactions: Vec<(Reaction, i64, bool)>,
}

impl Node for Facts {
    fn reaction(&self, flow: u64, age: i64) -> Reaction {
        match self.reactions[flow as usize] {
            (reaction, delay, _) if age >= delay => reaction,
            (_, _, true) => Reaction::Answered,
            _ => Reaction::Unanswered,
        }
    }

    fn lacks_name(&self, _: u64, _: i64) -> bool {
        false
    }

    fn is_downloading(&self, _: u64) -> bool {
        self.sends_full_datagrams
    }

    fn is_ignored(&self, flow: u64) -> bool {
        self.reactions[flow as usize].0 == Reaction::Unanswered
    }

    fn has_leader(&self) -> bool {
        self.has_leader
    }

    fn is_in_set(&self, _: &str, _: IpAddr) -> bool {
        false
    }

    fn is_local(&self, address: IpAddr) -> bool {
        address == NODE
    }

    fn udp_ports(&self) -> Option<BTreeSet<u16>> {
        Some(self.sockets.clone())
    }

    fn may_have_raw_socket(&self, _: u8) -> bool {
        false
    }

    fn trust_age(&self, sample: &NodeSample) -> Option<i64> {
        self.trusted.contains(&sample.packet.source()).then_some(0)
    }

    fn silence_of(&self, _: u16) -> Option<i64> {
        self.silence
    }

    fn serves_dns_over_tcp(&self, _: IpAddr) -> bool {
        self.serves_dns_over_tcp
    }

    fn has_dns_over_tcp_clients(&self, _: IpAddr) -> bool {
        self.has_dns_over_tcp_clients
    }

    fn open_connections(&self) -> Vec<Connection> {
        self.connections.clone()
    }

    fn is_translated(&self, packet: &Packet) -> Option<bool> {
        (!self.has_cni_program).then(|| self.host_ports.contains(&packet.destination_port().unwrap()))
    }
}

pub fn settings() -> Standby {
    Standby {
        protection: "uid-of-edge".into(),
        defences: StandbyDefence::LISTED.into(),
        packets_per_second: THRESHOLD.into(),
        bits_per_second: 500_000_000,
        hold_down_ms: 10_000,
        ..Standby::default()
    }
}

pub struct World {
    pub guard: Guard,
    pub facts: Facts,
    pub now: i64,
    /// Of every sample so far.
    pub treatments: Vec<Treatment>,
}

impl World {
    pub fn with(settings: &Standby) -> World {
        let mut guard = Guard::default();
        guard.configure(settings, 0);
        World { guard, facts: Facts::default(), now: 0, treatments: Vec::new() }
    }

    pub fn new() -> World {
        World::with(&settings())
    }

    pub fn armed(&self) -> Vec<Traffic> {
        self.guard.rules().filter(|armed| !armed.is_trial()).map(|armed| armed.rule.traffic).collect()
    }

    /// Runs the streams. Returns the milliseconds at which a rule was armed, from the first to the last.
    pub fn run(&mut self, streams: &[Stream], milliseconds: i64) -> Option<(i64, i64)> {
        let mut armed = None;
        for elapsed in (INTERVAL..=milliseconds).step_by(INTERVAL as usize) {
            self.now += INTERVAL;
            self.facts.silence = self.facts.silence.map(|silence| silence + INTERVAL);
            let mut samples = Vec::new();
            for stream in streams {
                samples.extend((0..SAMPLES).map(|position| self.sample(stream, position)));
            }
            self.guard.tick(samples.iter(), &self.facts, INTERVAL, self.now);
            if !self.armed().is_empty() {
                armed = Some((armed.map_or(elapsed, |(first, _)| first), elapsed));
            }
        }
        armed
    }

    /// Gives the guard the samples of this time at once, as an agent does that was busy.
    pub fn run_stalled(&mut self, stream: &Stream, milliseconds: i64) {
        self.now += milliseconds;
        let count = SAMPLES * (milliseconds / INTERVAL) as u32;
        let samples = Vec::from_iter((0..count).map(|position| self.sample(stream, position)));
        self.guard.tick(samples.iter(), &self.facts, milliseconds, self.now);
    }

    /// Whether a rule drops the stream's next packet, and would drop its retries too.
    pub fn locks_out(&mut self, stream: &Stream) -> bool {
        let packet = self.sample(stream, SAMPLES).packet;
        self.guard.rules().any(|armed| {
            let admits_no_retry =
                armed.rule.traffic.description().action == sluice_abi::armed_action::DROP_UNREQUESTED;
            admits_no_retry && armed.matches(&packet) && !armed.spared.contains(&packet.source())
        })
    }

    fn is_left_out(&self, armed: &Armed, packet: &Packet) -> bool {
        let is_open = packet.destination_port().is_some_and(|port| self.guard.open_ports().contains(&port));
        is_open && armed.rule.traffic == Traffic::ClosedPorts { port: None }
    }

    fn sample(&mut self, stream: &Stream, position: u32) -> NodeSample {
        let number = self.facts.reactions.len() as u32;
        let source = Ipv4Addr::from((198 << 24) + number.wrapping_mul(2_654_435_761) % stream.sources);
        let frame = Ipv4 {
            source,
            destination: stream.to,
            fragment: stream.is_later_fragment.into(),
            ..Ipv4::default()
        }
        .frame(stream.protocol, &(stream.header)(number));
        let captured =
            CapturedPacket { length: frame.len() as u32, bytes: frame[..frame.len().min(128)].to_vec() };
        let packet = Packet::parse(&captured.bytes, captured.length).unwrap();
        self.facts.reactions.push((
            stream.reaction.0,
            stream.reaction.1,
            packet.is_syn() || stream.reaction.0 == Reaction::Accepted,
        ));
        let is_tested = self.guard.rules().any(|armed| {
            armed.matches(&packet)
                && !self.is_left_out(armed, &packet)
                && !armed.spared.contains(&packet.source())
                && !armed.kind.passed_lengths().contains(&(captured.length as u16 - 14))
        });
        let is_slow = self.guard.rules().any(|armed| matches!(armed.rule.traffic, Traffic::Junk { .. }));
        let is_due = if is_slow { position == 0 && self.now % 100 == 0 } else { position < 3 };
        let is_probe =
            is_due && self.guard.rules().any(|armed| armed.kind.truncated() == Some(Truncated::Few));
        let treatment = match stream.treatment {
            treatment if stream.is_admitted => treatment,
            Treatment::Passed if is_probe => Treatment::DroppedByStandby,
            Treatment::Passed if is_tested && is_due && self.guard.rules().all(|armed| armed.has_trickle) => {
                Treatment::Trickled
            }
            Treatment::Passed | Treatment::Balanced if is_tested => Treatment::DroppedByStandby,
            treatment => treatment,
        };
        self.treatments.push(treatment);
        if treatment == Treatment::DroppedByStandby {
            self.facts.trusted.extend(self.facts.sources_come_back.then_some(packet.source()));
            if !stream.retries {
                self.facts.reactions[number as usize] = (Reaction::Unanswered, 0, false);
            }
        }
        let flow = (stream.treatment != Treatment::Balanced).then_some(number.into());
        let rate = stream.per_second * INTERVAL as u32 / 1_000 / SAMPLES;
        NodeSample { packet, captured, rate, flow, treatment, is_at_backend: false }
    }
}
