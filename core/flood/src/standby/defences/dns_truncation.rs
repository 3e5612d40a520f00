//! Truncates the DNS queries of unproven sources. Real resolvers come back over TCP, and forged sources do not.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::mine::{DNS_PORT, Packet, Reaction, has_recurring_flows, ranked, reflector_port};
use crate::standby::armed::{Armed, Ending, Tested, Truncated};
use crate::standby::defence::{Arrival, Case, Context, Defence, Judged};
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::Rule;
use crate::standby::senders::Senders;
use crate::standby::signs::{Sign, Signs, Warning};
use crate::standby::traffic::Traffic;
use crate::standby::waiting::Wait;
use crate::tuning::TUNING;

/// A trial truncates about this many queries. That tells a crowd from a flood, and delays few resolvers.
const TRIAL_QUERIES: usize = 8;
/// The rule warns if new clients use only UDP for this long, which exceeds a resolver's timeouts.
const UNANSWERED_MS: i64 = 10_000;

#[derive(Default)]
pub struct DnsTruncation;

impl Defence for DnsTruncation {
    fn observe(&mut self, arrival: &Arrival, context: &mut Context) {
        if arrival.sample.treatment == Treatment::Dropped {
            note_failure(&arrival.sample.packet, &mut context.known.signs, context.now);
        }
        if !arrival.is_tested && arrival.udp_port() == Some(DNS_PORT) {
            count_query(arrival.sample, context);
        }
    }

    fn learn(&mut self, judged: &Judged, context: &mut Context) {
        let sample = judged.sample;
        let has_failed = matches!(sample.packet.reaction(), Reaction::Unanswered | Reaction::Rejected);
        if sample.treatment == Treatment::Passed && has_failed {
            note_failure(&sample.packet, &mut context.known.signs, context.now);
        }
    }

    fn clients_to_spare(&self, rule: &Rule, senders: &Senders) -> BTreeSet<IpAddr> {
        senders.busy(rule)
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        start_trial(case)
    }

    fn check(&self, armed: &Armed, known: &mut Knowledge, node: &dyn Node, now: i64) -> Option<Ending> {
        is_tcp_blocked(armed.rule.target.addr(), &mut known.signs, node, now).then_some(Ending::Blocked)
    }
}

/// Takes a datagram for port 53 that no armed rule has tested.
fn count_query(sample: &NodeSample, context: &mut Context) {
    let is_testable =
        !sample.is_at_backend && sample.flow.is_some() && reflector_port(&sample.packet).is_none();
    if !is_testable {
        return;
    }
    let rule = Rule { target: sample.packet.destination().into(), traffic: Traffic::Queries };
    let began = match context.armed.iter_mut().find(|armed| armed.rule == rule) {
        Some(proposed) if proposed.is_proposed => proposed.began,
        Some(armed) => {
            armed.add(sample);
            return;
        }
        None => context.now - TUNING.known_after_ms,
    };
    if counts(sample, &rule, began, context.known, context.node)
        && let Some(excess) = context.excesses.of(rule, Wait::Kernel, context.now)
    {
        excess.add(sample.clone(), context.now, sample.load(context.known.threshold_of(&rule)));
    }
}

/// The server's reaction does not matter, because it answers forged queries too. The clients from before `began` are no flood.
fn counts(sample: &NodeSample, rule: &Rule, began: i64, known: &Knowledge, node: &dyn Node) -> bool {
    let is_query = sample.treatment == Treatment::Wanted && sample.packet.question().is_some();
    (is_query
        || matches!(sample.treatment, Treatment::Passed | Treatment::Balanced | Treatment::OverCapacity))
        && !known.senders.is_client(sample.packet.source(), rule, began)
        && known.allows(rule)
        && !known.signs.has(Sign::NeedsNoTruncation(rule.target.addr()))
        && !known.is_never_dropped(&sample.packet, node)
        && node.trust_age(sample).is_none()
}

/// Takes a packet that a filter has dropped, or that the node has ignored or rejected.
fn note_failure(packet: &Packet, signs: &mut Signs, now: i64) {
    if packet.is_syn() && packet.destination_port() == Some(DNS_PORT) {
        signs.see(Sign::BlocksDnsOverTcp(packet.destination()), now);
    }
}

/// Also raises or clears the warning.
fn is_tcp_blocked(address: IpAddr, signs: &mut Signs, node: &dyn Node, now: i64) -> bool {
    if !signs.has(Sign::BlocksDnsOverTcp(address)) {
        return false;
    }
    if node.has_dns_over_tcp_clients(address) {
        signs.forget(Sign::BlocksDnsOverTcp(address));
        signs.forget(Sign::CannotTruncate(address));
        return false;
    }
    signs.confirm(Sign::CannotTruncate(address), now);
    true
}

/// Returns `None` unless TCP port 53 works.
fn start_trial(case: &mut Case) -> Option<Armed> {
    let &mut Case { node, now, .. } = case;
    let rule = case.proposal.rule;
    let samples = &case.proposal.samples;
    let packets = case.proposal.packets();

    // A few sources that keep their sockets may be forwarders or a load test. A limit for requests applies to them.
    let kept = samples.iter().filter(|sample| sample.treatment == Treatment::Wanted).count();
    let sources = ranked(packets.iter().map(|packet| packet.source())).len();
    if kept * 2 >= samples.len() && sources <= 2 * TRIAL_QUERIES {
        return None;
    }

    let is_forwarded = samples.iter().any(|sample| {
        sample.treatment == Treatment::Balanced
            || sample.flow.is_some_and(|flow| node.reaction(flow, 0) == Reaction::Unknown)
    });
    let address = rule.target.addr();
    let signs = &mut case.known.signs;
    let has_tcp = node.serves_dns_over_tcp(address) && !is_tcp_blocked(address, signs, node, now);
    if !has_tcp {
        signs.confirm(Sign::CannotTruncate(address), now);
    }
    // The node cannot tell whether the server wants the lasting flows that it only forwards.
    if !has_tcp || (is_forwarded && has_recurring_flows(&packets)) {
        signs.confirm(Sign::NeedsNoTruncation(address), now);
        return None;
    }

    let stubs = packets.iter().filter(|packet| packet.is_stub_query()).count() as f64;
    let wait =
        if case.known.mistakes.contains_key(&rule) { Wait::SlowApplication } else { Wait::Application };
    let mut probes = Probes { wait_ms: wait.milliseconds(), reached_at: now, ..Probes::default() };
    let mut armed = case.rule().ended_by(move |armed, tested| probes.tick(armed, tested));
    armed.truncated = Some(Truncated::Few);
    armed.has_trickle = false;
    // If the node does not see the server's SYN-ACKs, only a challenge can prove a source.
    armed.needs_challenge = is_forwarded;
    armed.passes_stubs = stubs <= TUNING.leak_share * packets.len() as f64;
    Some(armed)
}

/// Follows the sources of truncated queries.
#[derive(Default)]
struct Probes {
    /// The time that the sources of a trial get.
    wait_ms: i64,
    probes: VecDeque<(NodeSample, i64)>,
    /// For each of the last probes, its source's network and whether the source has come back.
    outcomes: VecDeque<(IpNet, bool)>,
    /// The probes that have not come back so far.
    missing: usize,
    /// When a client last connected over TCP, or when the trial began.
    reached_at: i64,
    /// A client has connected over TCP since the trial.
    is_reached: bool,
}

impl Probes {
    fn tick(&mut self, armed: &mut Armed, tested: &Tested) -> Option<Ending> {
        let (&Tested { ref dropped, is_flooded, node, now, .. }, address) =
            (tested, armed.rule.target.addr());
        if armed.is_proposed {
            self.reached_at = now;
            return None;
        }
        let longest = Wait::SlowApplication.milliseconds();
        // Between two pulses only resolvers are truncated.
        let (taken, wait) =
            if armed.is_trial() { (TRIAL_QUERIES, self.wait_ms) } else { (is_flooded.into(), longest) };
        self.probes.extend(dropped.iter().take(taken).map(|sample| (sample.clone(), now)));
        while let Some((probe, _)) = self.probes.pop_front_if(|(_, at)| now - *at >= wait) {
            let (source, has_returned) = (probe.packet.source(), node.trust_age(&probe).is_some());
            let network = IpNet::new_assert(source, if source.is_ipv4() { 24 } else { 48 }).trunc();
            self.outcomes.push_back((network, has_returned));
            self.missing += usize::from(!has_returned && !armed.is_trial());
        }
        self.outcomes.drain(..self.outcomes.len().saturating_sub(2 * TRIAL_QUERIES));
        // A busy network exceeds its budget for answers, so its returning sources stand for the others.
        let of_live_networks =
            self.outcomes.iter().filter(|(network, _)| self.outcomes.contains(&(*network, true)));
        let returned = of_live_networks.count() as f64 / self.outcomes.len() as f64;
        if armed.is_trial() && self.outcomes.len() < TRIAL_QUERIES {
            let has_enough = self.probes.len() + self.outcomes.len() >= TRIAL_QUERIES;
            armed.truncated = Some(if has_enough { Truncated::None } else { Truncated::Few });
            return (!has_enough && now - self.reached_at > longest).then_some(Ending::Lifted);
        }
        if returned
            > if armed.is_trial() { 1.0 - TUNING.false_positive_share } else { TUNING.false_positive_share }
        {
            // After many forged sources, the rule was right, and only its flood has ended.
            return Some(if self.missing > 2 * TRIAL_QUERIES { Ending::Expired } else { Ending::Lifted });
        }
        // A handshake proves nothing for long. It may come from a monitor inside the firewall.
        let has_tcp = node.has_dns_over_tcp_clients(address);
        if has_tcp || armed.is_trial() {
            (self.reached_at, self.is_reached) = (now, has_tcp);
        }
        // The guard is still judging the queries that passed before.
        armed.repeaters.retain(|_| now - self.reached_at > longest);
        let mut clients = ranked(armed.repeaters.iter());
        clients.retain(|(_, count)| *count > 1);
        // A resolver repeats a truncated query over UDP only if TCP has failed.
        let has_failed = clients.iter().any(|((_, is_stub), _)| !is_stub);
        let is_silenced = !self.is_reached && (has_failed || armed.truncated == Some(Truncated::Silenced));
        let is_unanswered = is_silenced || (now - self.reached_at > UNANSWERED_MS && !clients.is_empty());
        armed.warning = is_unanswered.then_some(Warning::TruncationUnanswered(address));
        armed.truncated = Some(if is_silenced { Truncated::Silenced } else { Truncated::Unknown });
        None
    }
}
