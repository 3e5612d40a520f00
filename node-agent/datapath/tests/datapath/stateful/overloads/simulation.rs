//! Runs a scenario: clients, a node with its guard, and a server of finite speed. Times are in microseconds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_abi::armed_action::CAPACITY;
use sluice_abi::armed_flags::SPARES_REGULARS;
use sluice_datapath::bench::Arming;
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{ClientRate, StandbyRule};
use sluice_flood::detect::CapturedPacket;
use sluice_flood::mine::{self, Reaction};
use sluice_flood::standby::{self, Armed, Guard, NodeSample, Treatment};
use sluice_frames::{Ipv4, patched, udp_of};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Capacity, FlowLimit, Standby, StandbyDefence};

use super::super::armed::load;
use super::super::node::{Node, frame};
use super::super::sequence::{Kind, Packet};
use super::scenario::{Client, Scenario};

const SERVER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);
const PORT: u16 = 7777;
const SECOND: u64 = 1_000_000;
const JIFFY: u64 = 4_000;
const GUARD_INTERVAL: u64 = 50_000;
const ROUND_TRIP: u64 = 24_000;
const ATTACK_START: u64 = 20 * SECOND;
/// The attack's senders start within this time.
const RAMP: u64 = 4 * SECOND;
/// The server is this much faster than its stated capacity.
const SPEED: f64 = 1.1;
/// A UDP socket holds the datagrams of this time.
const SOCKET_BUFFER: u64 = 200_000;
/// The node samples about this many packets per second.
const SAMPLE_BUDGET: u32 = 2_000;
const PATIENCE: u64 = 10 * SECOND;
const CONNECTIONS_PER_PAGE: u32 = 6;
const ASSETS_PER_CONNECTION: u32 = 7;

pub type Scores = BTreeMap<Client, f64>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Auto,
    Observe,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    GuardTick,
    Send(usize),
    Answer(usize),
}

struct Flow {
    packet: Packet,
    /// `None` for the attack.
    client: Option<Client>,
    /// The mean time between two datagrams, or the time from one request to the next.
    interval: u64,
    /// The position of the page that the connection loads.
    page: Option<usize>,
    answered_at: Option<u64>,
    /// When it first sent its current request.
    asked_at: Option<u64>,
    requests: u32,
    losses_in_a_row: u32,
}

struct Page {
    began: u64,
    open_connections: u32,
    took: Option<u64>,
}

/// The flows, as the guard sees them.
#[derive(Default)]
struct Flows(Vec<Flow>);

struct Simulation<'a> {
    scenario: &'a Scenario,
    random: StdRng,
    now: u64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    node: Node,
    /// The node's clock at the time 0.
    origin: Duration,
    arming: Arming,
    guard: Guard,
    samples: Vec<NodeSample>,
    packets_in_interval: u32,
    sampling_rate: u32,
    dropped: u64,
    server_free_at: u64,
    flows: Flows,
    pages: Vec<Page>,
    /// The packets that each kind of client has had served.
    served: BTreeMap<Client, f64>,
    /// The packets that it has wanted served.
    wanted: BTreeMap<Client, f64>,
}

pub fn simulate(scenario: &Scenario, mode: Mode, ingress: u32) -> Scores {
    let (node, arming) = load(false, ingress);
    let mut guard = Guard::default();
    guard.configure(&settings(scenario, mode), 0);
    let mut simulation = Simulation {
        scenario,
        random: StdRng::seed_from_u64(scenario.seed),
        now: 0,
        events: [Reverse((GUARD_INTERVAL, Event::GuardTick))].into(),
        origin: node.now,
        node,
        arming,
        guard,
        samples: Vec::new(),
        packets_in_interval: 0,
        sampling_rate: 1,
        dropped: 0,
        server_free_at: 0,
        flows: Flows::default(),
        pages: Vec::new(),
        served: BTreeMap::new(),
        wanted: BTreeMap::new(),
    };
    if scenario.protocol == UDP {
        simulation.add_udp_clients();
    } else {
        simulation.add_tcp_clients();
    }
    simulation.add_attack();
    simulation.run();
    assert!(mode == Mode::Auto || simulation.dropped == 0, "only the capacity drops packets");
    simulation.scores()
}

fn settings(scenario: &Scenario, mode: Mode) -> Standby {
    let capacity = |per_second| Capacity {
        target: IpAddr::from(SERVER).into(),
        protocol: scenario.protocol,
        ports: PORT..=PORT,
        limit: FlowLimit { per_second, per_source: None },
        shares: Vec::new(),
    };
    let mut settings = Standby {
        defences: if mode == Mode::Auto { StandbyDefence::LISTED.into() } else { Vec::new() },
        needs_approval: mode == Mode::Observe,
        packets_per_second: 20_000,
        bits_per_second: 500_000_000,
        hold_down_ms: 60_000,
        capacities: vec![capacity(scenario.capacity / 4)],
        ..Standby::default()
    };
    settings.limits.requests = vec![capacity(scenario.capacity)];
    settings
}

impl Simulation<'_> {
    fn measured(&self) -> std::ops::Range<u64> {
        let (from, until) = self.scenario.measured;
        ATTACK_START + from * SECOND..ATTACK_START + until * SECOND
    }

    fn usual_rate(&self) -> f64 {
        self.scenario.usual_share * f64::from(self.scenario.capacity)
    }

    fn add_udp_clients(&mut self) {
        // Two calls take 50 datagrams per second together.
        let players = ((self.usual_rate() - 50.0) / 20.0).max(1.0) as usize;
        let clients = [(Client::Player, 20, players), (Client::Call, 50, 2), (Client::Download, 200, 1)];
        for (client, per_second, count) in clients {
            for _ in 0..count {
                let start = self.random.random_range(0..ATTACK_START / 2);
                self.add_flow(self.next_client_address(), Some(client), SECOND / per_second, start);
            }
        }
        for seconds in [10, 13] {
            let start = ATTACK_START + seconds * SECOND;
            self.add_flow(self.next_client_address(), Some(Client::LatePlayer), SECOND / 20, start);
        }
    }

    /// A visitor comes every two seconds on average. Sessions with ten requests per second take the rest of the usual rate.
    fn add_tcp_clients(&mut self) {
        for _ in 0..((self.usual_rate() - 21.0) / 10.0).max(1.0) as usize {
            let start = self.random.random_range(0..ATTACK_START / 2);
            self.add_flow(self.next_client_address(), Some(Client::Session), SECOND / 10, start);
        }
        let mut began = 0;
        while began < self.measured().end {
            let source = self.next_client_address();
            for _ in 0..CONNECTIONS_PER_PAGE {
                self.add_flow(source, Some(Client::Page), 0, began).page = Some(self.pages.len());
            }
            self.pages.push(Page { began, open_connections: CONNECTIONS_PER_PAGE, took: None });
            began += self.random.random_range(SECOND / 2..7 * SECOND / 2);
        }
    }

    fn add_attack(&mut self) {
        let attack = self.scenario.attack;
        let is_forged = self.scenario.protocol == UDP;
        let interval =
            if is_forged { SECOND * u64::from(attack.senders) / u64::from(attack.per_second) } else { 0 };
        for sender in 0..attack.senders {
            let start = ATTACK_START + self.random.random_range(0..if is_forged { interval } else { RAMP });
            self.add_flow(attack.source(sender), None, interval, start);
        }
    }

    /// Each client has a network of its own.
    fn next_client_address(&self) -> IpAddr {
        Ipv4Addr::from(0x0b00_0001 + ((self.flows.0.len() as u32) << 8)).into()
    }

    fn add_flow(&mut self, remote: IpAddr, client: Option<Client>, interval: u64, start: u64) -> &mut Flow {
        let number = self.flows.0.len();
        let remote_port = 20_000 + number as u16;
        let packet = Packet { remote, remote_port, local: SERVER.into(), port: PORT, kind: Kind::Datagram };
        self.events.push(Reverse((start, Event::Send(number))));
        self.flows.0.push_mut(Flow {
            packet,
            client,
            interval,
            page: None,
            answered_at: None,
            asked_at: None,
            requests: 0,
            losses_in_a_row: 0,
        })
    }

    fn run(&mut self) {
        let end = self.measured().end + if self.scenario.protocol == TCP { PATIENCE } else { 0 };
        while let Some(Reverse((time, event))) = self.events.pop().filter(|Reverse((time, _))| *time < end) {
            self.now = time;
            let clock = self.origin + Duration::from_micros(time / JIFFY * JIFFY);
            if clock > self.node.now {
                self.node.wait(clock - self.node.now);
            }
            match (event, self.scenario.protocol) {
                (Event::GuardTick, _) => self.tick_guard(),
                (Event::Send(flow), UDP) => self.send_datagram(flow),
                (Event::Answer(flow), UDP) => self.answer_datagram(flow),
                (Event::Send(flow), _) => self.send_segment(flow),
                (Event::Answer(flow), _) => self.answer_request(flow),
            }
        }
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.events.push(Reverse((self.now + delay, event)));
    }

    fn send_datagram(&mut self, number: usize) {
        let Flow { packet, client, interval, .. } = self.flows.0[number];
        let pause = self.random.random_range(interval / 2..interval * 3 / 2);
        self.after(pause, Event::Send(number));
        let is_silent = client == Some(Client::Call) && (self.now / (3 * SECOND)).is_multiple_of(2);
        if is_silent {
            return;
        }

        let has_room = self.server_free_at < self.now + SOCKET_BUFFER;
        let is_served = self.passes(number, &frame(packet)) && has_room;
        if is_served {
            // An acknowledgment costs the server next to nothing.
            let delay = if client == Some(Client::Download) { 0 } else { self.enqueue() };
            self.after(delay, Event::Answer(number));
        }
        if let Some(client) = client.filter(|_| self.measured().contains(&self.now)) {
            *self.wanted.entry(client).or_default() += 1.0;
            *self.served.entry(client).or_default() += f64::from(u8::from(is_served));
        }
    }

    /// The recorder needs only a few of the answers.
    fn answer_datagram(&mut self, number: usize) {
        let flow = &mut self.flows.0[number];
        let pause = if flow.client == Some(Client::Call) { 5 * SECOND } else { SECOND / 2 };
        if flow.answered_at.is_some_and(|answered_at| self.now - answered_at < pause) {
            return;
        }
        flow.answered_at = Some(self.now);
        let IpAddr::V4(destination) = flow.packet.remote else { unreachable!() };
        let length = if flow.client == Some(Client::Download) { 1_300 } else { 100 };
        let datagram = udp_of(PORT, flow.packet.remote_port, length);
        let answer = Ipv4 { source: SERVER, destination, ..Ipv4::default() }
            .frame(UDP, &patched(datagram, 8, &[0x40]));
        self.node.recorder.run(&answer, 1, 0).unwrap();
    }

    /// Sends a SYN or a request, and repeats it as TCP does.
    fn send_segment(&mut self, number: usize) {
        const FLAGS_OFFSET: usize = 47;
        const PSH_ACK: u8 = 0x18;
        let Flow { packet, answered_at, losses_in_a_row, .. } = self.flows.0[number];
        let is_open = answered_at.is_some();
        let segment = if is_open {
            self.flows.0[number].asked_at.get_or_insert(self.now);
            patched(frame(Packet { kind: Kind::Segment, ..packet }), FLAGS_OFFSET, &[PSH_ACK])
        } else {
            frame(Packet { kind: Kind::Syn(number as u32), ..packet })
        };
        if !self.passes(number, &segment) {
            self.flows.0[number].losses_in_a_row += 1;
            let first_timeout = if is_open { 200_000 + ROUND_TRIP } else { SECOND };
            return self
                .after((first_timeout << losses_in_a_row.min(10)).min(120 * SECOND), Event::Send(number));
        }

        self.flows.0[number].losses_in_a_row = 0;
        if is_open {
            let delay = self.enqueue();
            self.after(delay, Event::Answer(number));
        } else {
            self.node.send(Packet { kind: Kind::Segment, ..packet });
            self.flows.0[number].answered_at = Some(self.now);
            self.after(ROUND_TRIP, Event::Send(number));
        }
    }

    fn answer_request(&mut self, number: usize) {
        let measured = self.measured();
        let flow = &mut self.flows.0[number];
        let waited = self.now - flow.asked_at.take().unwrap();
        flow.requests += 1;
        if flow.client == Some(Client::Session) && measured.contains(&self.now) {
            *self.served.entry(Client::Session).or_default() += 1.0;
        }
        if let Some(page) = flow.page.filter(|_| flow.requests == ASSETS_PER_CONNECTION) {
            let page = &mut self.pages[page];
            page.open_connections -= 1;
            page.took = (page.open_connections == 0).then_some(self.now - page.began);
        } else {
            let pause = flow.interval.saturating_sub(waited).max(ROUND_TRIP);
            self.after(pause, Event::Send(number));
        }
    }

    /// Gives the server a request, and returns the time until its answer.
    fn enqueue(&mut self) -> u64 {
        // The first datagram of a flow is work too.
        let new_flows = if self.scenario.protocol == UDP { self.scenario.capacity / 4 } else { 0 };
        let cost = SECOND as f64 / (SPEED * f64::from(self.scenario.capacity + new_flows));
        self.server_free_at = self.server_free_at.max(self.now) + cost as u64;
        self.server_free_at - self.now
    }

    /// Runs the program on a frame of this flow, and samples it.
    fn passes(&mut self, number: usize, frame: &[u8]) -> bool {
        let passes = self.node.loaded.run_live(frame, self.node.ingress).unwrap().0 == XdpAction::Pass;
        self.packets_in_interval += 1;
        self.dropped += u64::from(!passes);
        if self.random.random_ratio(1, self.sampling_rate) {
            let treatment = match (passes, self.flows.0[number].answered_at) {
                (false, _) => Treatment::OverCapacity,
                (true, Some(_)) => Treatment::Wanted,
                (true, None) => Treatment::Passed,
            };
            let was_wanted = u64::from(self.flows.0[number].answered_at.is_some());
            self.samples.push(NodeSample {
                packet: mine::Packet::parse(frame, frame.len() as u32).unwrap(),
                captured: CapturedPacket { length: frame.len() as u32, bytes: frame.to_vec() },
                rate: self.sampling_rate,
                flow: Some((number as u64) << 1 | was_wanted),
                treatment,
                is_at_backend: false,
            });
        }
        passes
    }

    fn tick_guard(&mut self) {
        self.after(GUARD_INTERVAL, Event::GuardTick);
        let per_second = std::mem::take(&mut self.packets_in_interval) * (SECOND / GUARD_INTERVAL) as u32;
        self.sampling_rate = per_second.div_ceil(SAMPLE_BUDGET).max(1);
        let samples = std::mem::take(&mut self.samples);
        let now_ms = (self.now / 1_000) as i64;
        if self.guard.tick(samples.iter(), &self.flows, (GUARD_INTERVAL / 1_000) as i64, now_ms) {
            let rules = Vec::from_iter(self.guard.rules().filter_map(|armed| rule_of_limit(armed, now_ms)));
            self.arming.arm_at(&rules, self.node.now).unwrap();
        }
    }

    fn scores(&self) -> Scores {
        let mut scores: Scores =
            self.wanted.iter().map(|(client, wanted)| (*client, self.served[client] / wanted)).collect();
        if self.scenario.protocol == UDP {
            return scores;
        }
        let measured = self.measured();
        let sessions = self.flows.0.iter().filter(|flow| flow.client == Some(Client::Session));
        let wanted: u64 = sessions.map(|flow| (measured.end - measured.start) / flow.interval).sum();
        scores.insert(Client::Session, self.served.get(&Client::Session).unwrap_or(&0.0) / wanted as f64);

        let earlier = Vec::from_iter(self.pages.iter().filter(|page| page.began + 2 * SECOND < ATTACK_START));
        let usual = earlier.iter().map(|page| page.took.unwrap()).sum::<u64>() / earlier.len() as u64;
        let pages = Vec::from_iter(self.pages.iter().filter(|page| measured.contains(&page.began)));
        for (client, limit) in [(Client::Page, PATIENCE), (Client::QuickPage, 2 * usual)] {
            let loaded = pages.iter().filter(|page| page.took.is_some_and(|took| took <= limit));
            scores.insert(client, loaded.count() as f64 / pages.len() as f64);
        }
        scores
    }
}

/// Returns `None` for a defence, because the scenarios stay below the threshold.
fn rule_of_limit(armed: &Armed, now_ms: i64) -> Option<StandbyRule> {
    let limit = armed.kind.limit()?;
    let class = armed.rule.traffic.description().class;
    let service = SocketAddr::from((SERVER, PORT));
    let rates = limit.allowances.iter();
    Some(StandbyRule {
        destination_port: Some(PORT),
        flags: if limit.uses_ranks { SPARES_REGULARS } else { 0 },
        limit: limit.bucket_per_second(),
        starts_exhausted: limit.starts_exhausted,
        client_rates: rates
            .map(|(source, per_second)| ClientRate::new(service, source.addr(), *per_second))
            .collect(),
        began: Instant::now() - Duration::from_millis((now_ms - armed.began) as u64),
        ..StandbyRule::plain(armed.rule.target, armed.rule.protocol(), class, CAPACITY)
    })
}

/// A sample's flow has the flow's position, and in its lowest bit whether the node had answered before.
impl standby::Node for Flows {
    fn reaction(&self, flow: u64, _: i64) -> Reaction {
        match self.0[flow as usize >> 1].answered_at {
            _ if flow & 1 == 1 => Reaction::Wanted,
            Some(_) => Reaction::Accepted,
            None => Reaction::Unanswered,
        }
    }

    fn is_downloading(&self, flow: u64) -> bool {
        self.0[flow as usize >> 1].client == Some(Client::Download)
    }

    fn lacks_name(&self, _: u64, _: i64) -> bool {
        false
    }

    fn is_ignored(&self, _: u64) -> bool {
        false
    }

    fn has_leader(&self) -> bool {
        true
    }

    fn is_in_set(&self, _: &str, _: IpAddr) -> bool {
        false
    }

    fn is_local(&self, _: IpAddr) -> bool {
        true
    }

    fn udp_ports(&self) -> Option<BTreeSet<u16>> {
        Some([PORT].into())
    }

    fn may_have_raw_socket(&self, _: u8) -> bool {
        false
    }

    fn is_translated(&self, _: &mine::Packet) -> Option<bool> {
        Some(false)
    }

    fn trust_age(&self, _: &NodeSample) -> Option<i64> {
        None
    }

    fn silence_of(&self, _: u16) -> Option<i64> {
        Some(0)
    }

    fn open_connections(&self) -> Vec<standby::Connection> {
        Vec::new()
    }

    fn serves_dns_over_tcp(&self, _: IpAddr) -> bool {
        false
    }

    fn has_dns_over_tcp_clients(&self, _: IpAddr) -> bool {
        false
    }
}
