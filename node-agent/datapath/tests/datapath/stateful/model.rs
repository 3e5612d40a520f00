//! A model of the stateful rules, written from `docs/design/defences.md`. It shares no code or constant with the program, and its
//! tables never fill.

mod flows;

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use sluice_datapath::test_run::XdpAction;

use super::sequence::{Kind, Packet, Policy, Rule};
use flows::Flows;

/// The units in which the program counts time, as powers of two in nanoseconds.
const TICK: u32 = 26;
const SECOND: u32 = 30;
const COOKIE_PERIOD: u32 = 36;
/// A network gains one reply at each multiple of this many nanoseconds, which are about 10 ms.
const REPLY_STEP: f64 = (1u64 << 32) as f64 / 429.0;

/// These replace the port of a denied sender that changes its port. No client has them.
const DENIED_ONCE: u16 = 1;
const DENIED_TWICE: u16 = 2;

macro_rules! reasons {
    ($($reason:ident),*) => {
        /// A step of the model. The test requires that its sequences take each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Reason { $($reason),* }

        impl Reason {
            pub const ALL: &[Reason] = &[$(Reason::$reason),*];
        }
    };
}
reasons!(
    Wanted, Spared, OverLimit, OfPeer, First, TooSoon, Retry, Follow, Repeat, Third, OverBudget, Challenged,
    Answered, Doubtful, Trusted
);

/// The owner of an attempt: an address at a UDP port, a TCP flow, or a network with a port and a SYN's sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Sender(IpAddr, u16, Option<u16>, Option<u32>);

#[derive(Clone, Copy)]
struct Attempt {
    tick: u64,
    /// Only a datagram's port matters.
    port: u16,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    First,
    Admitted,
    Repeated,
    Denied,
}

/// An address and a port. TCP with the SYN flag is a service of its own.
type Service = (IpAddr, u16, bool);

/// The budgets of the retry test belong to a service or to the node, and either to challenged SYNs or to other packets.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Budget {
    Rule(usize, Option<IpNet>),
    Retries(Option<Service>, bool),
    Repeats(Option<Service>, bool),
    Peer(Sender),
    Trusted(IpAddr),
    Replies(IpNet),
}

pub struct Model {
    policy: Policy,
    now: u64,
    flows: Flows,
    attempts: HashMap<Sender, Attempt>,
    /// The period of the last challenge, by remote address, local address and port.
    challenges: HashMap<(IpAddr, IpAddr, u16), u64>,
    /// The second of a source's answer, and whether the source has repeated its SYN.
    answers: HashMap<IpAddr, (u64, bool)>,
    /// The SYNs that a source may still send, and its answers that no repeated SYN has followed.
    allowances: HashMap<IpAddr, (u32, u32)>,
    /// The time at which each budget is full again.
    budgets: HashMap<Budget, u64>,
    pub reasons: Vec<Reason>,
}

impl Model {
    pub fn new(policy: Policy, now: Duration) -> Model {
        let (flows, attempts, challenges, answers, allowances, budgets, reasons) = Default::default();
        Model {
            policy,
            now: now.as_nanos() as u64,
            flows,
            attempts,
            challenges,
            answers,
            allowances,
            budgets,
            reasons,
        }
    }

    pub fn wait(&mut self, time: Duration) {
        self.now += time.as_nanos() as u64;
    }

    pub fn send(&mut self, packet: Packet) {
        self.flows.record(packet, self.now >> SECOND);
    }

    pub fn answer(&mut self, syn: Packet) -> XdpAction {
        let period = self.challenges.get(&(syn.remote, syn.local, syn.port));
        if period.is_none_or(|period| self.now >> COOKIE_PERIOD > period + 1) {
            return self.receive(Packet { kind: Kind::Reset(0), ..syn });
        }
        if self.trust(syn.remote).is_none() {
            self.allowances.insert(syn.remote, (16, 0));
        }
        let (_, answers) = self.allowances.get_mut(&syn.remote).unwrap();
        *answers = (*answers + 1).min(200);
        if self.trust(syn.remote) != Some(true) {
            self.answers.insert(syn.remote, (self.now >> SECOND, false));
        }
        self.because(Reason::Answered, XdpAction::Drop)
    }

    pub fn receive(&mut self, packet: Packet) -> XdpAction {
        let rules = self.policy.rules.clone().into_iter().enumerate();
        let mut is_chosen = false;
        for (number, (_, rule)) in rules.filter(|(_, (port, _))| *port == packet.port) {
            is_chosen |= rule == Rule::Challenge;
            if self.drops(number, rule, packet) {
                return XdpAction::Drop;
            }
        }
        if !is_chosen
            || !matches!(packet.kind, Kind::Syn(_))
            || self.is_trusted(packet)
            || self.passes_retry_test(packet, true)
        {
            return XdpAction::Pass;
        }
        let network =
            IpNet::new(packet.remote, if packet.remote.is_ipv4() { 24 } else { 48 }).unwrap().trunc();
        if !self.take(Budget::Replies(network), 100, 100) {
            return XdpAction::Drop;
        }
        self.challenges.insert((packet.remote, packet.local, packet.port), self.now >> COOKIE_PERIOD);
        self.because(Reason::Challenged, XdpAction::Tx)
    }

    fn drops(&mut self, number: usize, rule: Rule, packet: Packet) -> bool {
        let second = self.now >> SECOND;
        match rule {
            Rule::Count | Rule::Challenge => false,
            Rule::Limit { per_second, burst, is_per_source } => {
                let budget = Budget::Rule(number, is_per_source.then(|| source_of(packet)));
                !self.take(budget, per_second, burst) && self.because(Reason::OverLimit, true)
            }
            Rule::Drop if self.policy.is_mitigation && self.flows.wants(packet, second) => {
                self.because(Reason::Spared, false)
            }
            Rule::Drop => true,
            _ if self.flows.wants(packet, second) => self.because(Reason::Wanted, false),
            Rule::DropUnrequested => true,
            Rule::DropUnknown
                if self.flows.is_of_peer(packet, second)
                    && self.take(Budget::Peer(sender(packet, false)), 300, 300) =>
            {
                self.because(Reason::OfPeer, false)
            }
            Rule::DropUnknown => {
                let is_trusted = packet.kind == Kind::Datagram && self.trust(packet.remote) == Some(true);
                let is_known =
                    self.policy.is_mitigation && (is_trusted || self.flows.is_of_regular(packet, second));
                let is_admitted = self.passes_retry_test(packet, false)
                    || (is_known && self.take(Budget::Peer(sender(packet, false)), 300, 300));
                !is_admitted
            }
        }
    }

    /// Returns `None` for a source that has not answered recently, and otherwise whether it has repeated its SYN.
    fn trust(&self, source: IpAddr) -> Option<bool> {
        self.answers
            .get(&source)
            .filter(|(second, _)| (self.now >> SECOND) - second < 300)
            .map(|(_, has_repeated)| *has_repeated)
    }

    fn is_trusted(&mut self, syn: Packet) -> bool {
        let Some(is_confirmed) = self.trust(syn.remote) else { return false };
        let (allowance, answers) = self.allowances.get_mut(&syn.remote).unwrap();
        let is_repeat = (*answers > 0 || !is_confirmed) && self.attempts.contains_key(&sender(syn, true));
        if is_repeat {
            (*allowance, *answers) = (16.max(*allowance), answers.saturating_sub(1));
        }
        match is_confirmed {
            true if *allowance == 0 => false,
            true => {
                *allowance -= 1;
                self.take(Budget::Trusted(syn.remote), 200, 200) && self.because(Reason::Trusted, true)
            }
            false if is_repeat => {
                self.answers.insert(syn.remote, (self.now >> SECOND, true));
                true
            }
            false => self.take_repeat(syn, true, 1) && self.because(Reason::Doubtful, true),
        }
    }

    fn passes_retry_test(&mut self, packet: Packet, is_syn: bool) -> bool {
        let (sender, tick) = (sender(packet, is_syn), self.now >> TICK);
        let port = if packet.kind == Kind::Datagram { packet.remote_port } else { 0 };
        let is_current = |last: &Attempt| tick - last.tick <= if last.port == port { 96 } else { 32 };
        let Some(last) = self.attempts.get(&sender).copied().filter(is_current) else {
            self.attempts.insert(sender, Attempt { tick, port, phase: Phase::First });
            return self.because(Reason::First, false);
        };
        let age = tick - last.tick;
        let depth = if last.phase != Phase::Denied {
            1
        } else if last.port == DENIED_TWICE {
            3
        } else {
            2
        };
        let reason = match (last.phase, age) {
            (Phase::First | Phase::Denied, _) if age < if is_syn { 11 } else { 2 } => Reason::TooSoon,
            (Phase::First | Phase::Denied, ..=32) if last.port == port => Reason::Retry,
            (Phase::Admitted, ..=4) => Reason::Follow,
            (Phase::First | Phase::Denied, _) | (_, 13..) => Reason::Repeat,
            _ => Reason::TooSoon,
        };
        let is_admitted = match reason {
            Reason::TooSoon => return self.because(reason, false),
            Reason::Retry => {
                self.take_shared(|service| Budget::Retries(service, is_syn), packet, 1_000, depth)
            }
            _ => self.take_repeat(packet, is_syn, depth),
        };
        let (phase, port) = match (reason, is_admitted) {
            (Reason::Follow, _) => return self.because(reason, is_admitted),
            (Reason::Retry, true) => (Phase::Admitted, port),
            (_, false) if last.phase == Phase::First && age <= 32 => {
                (Phase::Denied, if last.port == port { port } else { DENIED_ONCE })
            }
            (_, false) if last.port == DENIED_ONCE => (Phase::Denied, DENIED_TWICE),
            _ => (Phase::Repeated, port),
        };
        self.attempts.insert(sender, Attempt { tick, port, phase });
        let reason = if depth > 1 { Reason::Third } else { reason };
        self.because(if is_admitted { reason } else { Reason::OverBudget }, is_admitted)
    }

    fn take_repeat(&mut self, packet: Packet, is_syn: bool, depth: u64) -> bool {
        self.take_shared(|service| Budget::Repeats(service, is_syn), packet, 200, depth)
    }

    /// The node has four times the budget of a service.
    fn take_shared(
        &mut self,
        budget: impl Fn(Option<Service>) -> Budget,
        packet: Packet,
        per_second: u64,
        depth: u64,
    ) -> bool {
        let service = (packet.local, packet.port, matches!(packet.kind, Kind::Syn(_) | Kind::SynAck));
        self.take(budget(Some(service)), per_second, 100 * depth)
            && self.take(budget(None), 4 * per_second, 400 * depth)
    }

    fn take(&mut self, budget: Budget, per_second: u64, burst: u64) -> bool {
        let (full_at, cost) = (self.budgets.entry(budget).or_default(), 1_000_000_000 / per_second);
        let now = match budget {
            Budget::Replies(_) => ((self.now >> 16 << 16) as f64 / REPLY_STEP) as u64 * cost,
            _ => self.now,
        };
        let next = now.max(*full_at) + cost;
        let has_room = next - now <= burst * cost;
        if has_room {
            *full_at = next;
        }
        has_room
    }

    fn because<T>(&mut self, reason: Reason, result: T) -> T {
        self.reasons.push(reason);
        result
    }
}

/// Returns the owner of a bucket under `per: Source`.
fn source_of(packet: Packet) -> IpNet {
    let length = if packet.remote.is_ipv4() { 32 } else { 64 };
    IpNet::new(packet.remote, length).unwrap().trunc()
}

fn sender(packet: Packet, is_challenged: bool) -> Sender {
    match packet.kind {
        Kind::Datagram => Sender(packet.remote, packet.port, None, None),
        Kind::Syn(sequence) if is_challenged => {
            let network =
                IpNet::new(packet.remote, if packet.remote.is_ipv4() { 8 } else { 32 }).unwrap().network();
            Sender(network, packet.port, None, Some(sequence))
        }
        _ => Sender(packet.remote, packet.port, Some(packet.remote_port), None),
    }
}
