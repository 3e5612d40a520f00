//! Truncates the DNS queries of unproven sources. Real resolvers come back over TCP, and forged sources do not.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::mine::{DNS_PORT, Packet, Reaction, has_recurring_flows, ranked, reflector_port};
use crate::standby::armed::{Armed, ArmedKind, Ending, Tested, Truncated, Truncation};
use crate::standby::defence::{Arrival, Case, Context, Defence, Judged};
use crate::standby::knowledge::Knowledge;
use crate::standby::limit::network_of;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::Rule;
use crate::standby::senders::Senders;
use crate::standby::signs::{Sign, Signs, Warning};
use crate::standby::traffic::Traffic;
use crate::standby::waiting::Wait;
use crate::tuning::TUNING;

/// A trial truncates about this many queries. That tells a crowd from a flood, and delays few resolvers.
const TRIAL_QUERIES: usize = 8;
/// The rule is judged by this many of the last truncated queries.
const KEPT_OUTCOMES: usize = 2 * TRIAL_QUERIES;
/// Up to this many sources that keep their sockets may be forwarders or a load test.
const MAX_FORWARDERS: usize = 16;
/// The rule warns if new clients use only UDP for this long, which exceeds a resolver's timeouts.
const UNANSWERED_MS: i64 = 10_000;
const LONGEST_WAIT_MS: i64 = Wait::SlowApplication.milliseconds();

#[derive(Default)]
pub struct DnsTruncation;

impl Defence for DnsTruncation {
    fn observe(&mut self, arrival: &Arrival, context: &mut Context) {
        if arrival.sample.treatment == Treatment::Dropped {
            note_failure(&arrival.sample.packet, &mut context.knowledge.signs, context.now);
        }
        if !arrival.is_tested && arrival.udp_port() == Some(DNS_PORT) {
            count_query(arrival.sample, context);
        }
    }

    fn learn(&mut self, judged: &Judged, context: &mut Context) {
        let sample = judged.sample;
        let has_failed = sample.packet.reaction().is_ignored_or_rejected();
        if sample.treatment == Treatment::Passed && has_failed {
            note_failure(&sample.packet, &mut context.knowledge.signs, context.now);
        }
    }

    fn clients_to_spare(&self, rule: &Rule, senders: &Senders) -> BTreeSet<IpAddr> {
        senders.busy(rule)
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        start_trial(case)
    }

    fn check(&self, armed: &Armed, knowledge: &mut Knowledge, node: &dyn Node, now: i64) -> Option<Ending> {
        let is_blocked = update_tcp_block(armed.rule.target.addr(), &mut knowledge.signs, node, now);
        is_blocked.then_some(Ending::Blocked)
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
    if counts_as_flood(sample, &rule, began, context.knowledge, context.node)
        && let Some(excess) = context.excesses.of(rule, Wait::Kernel, context.now)
    {
        excess.add(sample.clone(), context.now, sample.load(context.knowledge.threshold_of(&rule)));
    }
}

/// Whether the datagram adds to the excess of queries.
///
/// The server's reaction does not matter, because it answers forged queries too. The clients from before `began` are no flood.
fn counts_as_flood(
    sample: &NodeSample,
    rule: &Rule,
    began: i64,
    knowledge: &Knowledge,
    node: &dyn Node,
) -> bool {
    let is_query = sample.treatment == Treatment::Wanted && sample.packet.question().is_some();
    let is_new_flow =
        matches!(sample.treatment, Treatment::Passed | Treatment::Balanced | Treatment::OverCapacity);
    (is_query || is_new_flow)
        && !knowledge.senders.is_client(sample.packet.source(), rule, began)
        && knowledge.allows(rule)
        && !knowledge.signs.has(Sign::NeedsNoTruncation(rule.target.addr()))
        && !knowledge.is_never_dropped(sample.packet.source(), node)
        && node.trust_age(sample).is_none()
}

/// Takes a packet that a filter has dropped, or that the node has ignored or rejected.
fn note_failure(packet: &Packet, signs: &mut Signs, now: i64) {
    if packet.is_syn() && packet.destination_port() == Some(DNS_PORT) {
        signs.see(Sign::BlocksDnsOverTcp(packet.destination()), now);
    }
}

/// Returns true if clients cannot connect to TCP port 53. It raises the warning in that case, and clears it once a client has connected.
fn update_tcp_block(address: IpAddr, signs: &mut Signs, node: &dyn Node, now: i64) -> bool {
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

/// Returns a rule that truncates a few queries, or `None` if the queries may be wanted or TCP port 53 does not work.
fn start_trial(case: &mut Case) -> Option<Armed> {
    let &mut Case { node, now, .. } = case;
    let rule = case.proposal.rule;
    let samples = &case.proposal.samples;
    let packets = case.proposal.packets();

    // A limit for requests applies to forwarders and load tests.
    let on_kept_sockets = samples.iter().filter(|sample| sample.treatment == Treatment::Wanted).count();
    let sources = ranked(packets.iter().map(|packet| packet.source())).len();
    if on_kept_sockets * 2 >= samples.len() && sources <= MAX_FORWARDERS {
        return None;
    }

    let is_forwarded = samples.iter().any(|sample| {
        sample.treatment == Treatment::Balanced
            || sample.flow.is_some_and(|flow| node.reaction(flow, 0) == Reaction::Unknown)
    });
    let address = rule.target.addr();
    let signs = &mut case.knowledge.signs;
    let mut has_tcp = node.serves_dns_over_tcp(address);
    if has_tcp {
        let is_blocked = update_tcp_block(address, signs, node, now);
        has_tcp = !is_blocked;
    }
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
        if case.knowledge.mistakes.contains_key(&rule) { Wait::SlowApplication } else { Wait::Application };
    let mut probes = Probes { wait_ms: wait.milliseconds(), reached_at: now, ..Probes::default() };
    let mut armed = case.armed_rule().ended_by(move |armed, tested| probes.tick(armed, tested));
    armed.has_trickle = false;
    armed.kind = ArmedKind::Truncation(Truncation {
        queries: Truncated::Few,
        passes_stubs: stubs <= TUNING.leak_share * packets.len() as f64,
        // If the node does not see the server's SYN-ACKs, only a challenge can prove a source.
        needs_challenge: is_forwarded,
        repeaters: Vec::new(),
        warning: None,
    });
    Some(armed)
}

/// Follows the sources of truncated queries.
#[derive(Default)]
struct Probes {
    /// The time that the sources of a trial get.
    wait_ms: i64,
    pending: VecDeque<Probe>,
    /// The results of the last probes.
    outcomes: VecDeque<Outcome>,
    /// The number of probes since the trial whose sources have not come back.
    missing: usize,
    /// When a client last connected over TCP, or when the trial began.
    reached_at: i64,
    /// A client has connected over TCP since the trial.
    is_reached: bool,
}

/// A truncated query whose source may yet come back over TCP.
struct Probe {
    sample: NodeSample,
    truncated_at: i64,
}

#[derive(PartialEq, Eq)]
struct Outcome {
    network: IpNet,
    has_returned: bool,
}

impl Probes {
    fn tick(&mut self, armed: &mut Armed, tested: &Tested) -> Option<Ending> {
        if armed.is_proposed {
            self.reached_at = tested.now;
            return None;
        }
        let ArmedKind::Truncation(truncation) = &mut armed.kind else { return None };
        let is_trial = truncation.is_trial();
        self.add_probes(is_trial, tested);
        self.resolve_probes(is_trial, tested);
        if is_trial && self.outcomes.len() < TRIAL_QUERIES {
            return self.continue_trial(truncation, tested.now);
        }

        let max_returned_share =
            if is_trial { 1.0 - TUNING.false_positive_share } else { TUNING.false_positive_share };
        if self.returned_share() > max_returned_share {
            // After many forged sources, the rule was right, and only its flood has ended.
            return Some(if self.missing > KEPT_OUTCOMES { Ending::Expired } else { Ending::Lifted });
        }
        self.watch_tcp(truncation, armed.rule.target.addr(), tested);
        None
    }

    fn add_probes(&mut self, is_trial: bool, tested: &Tested) {
        let max_probes = if is_trial {
            TRIAL_QUERIES
        } else if tested.is_flooded {
            1
        } else {
            // Between two pulses only resolvers are truncated.
            0
        };
        for sample in tested.dropped.iter().take(max_probes) {
            self.pending.push_back(Probe { sample: sample.clone(), truncated_at: tested.now });
        }
    }

    /// Turns the probes whose sources have had their time into outcomes.
    fn resolve_probes(&mut self, is_trial: bool, tested: &Tested) {
        let wait_ms = if is_trial { self.wait_ms } else { LONGEST_WAIT_MS };
        while let Some(probe) = self.pending.pop_front_if(|probe| tested.now - probe.truncated_at >= wait_ms)
        {
            let has_returned = tested.node.trust_age(&probe.sample).is_some();
            self.outcomes
                .push_back(Outcome { network: network_of(probe.sample.packet.source()), has_returned });
            if !has_returned && !is_trial {
                self.missing += 1;
            }
        }
        self.outcomes.drain(..self.outcomes.len().saturating_sub(KEPT_OUTCOMES));
    }

    /// Truncates queries until the trial has enough. The trial ends if too few arrive in time.
    fn continue_trial(&self, truncation: &mut Truncation, now: i64) -> Option<Ending> {
        if self.pending.len() + self.outcomes.len() >= TRIAL_QUERIES {
            truncation.queries = Truncated::None;
            return None;
        }
        truncation.queries = Truncated::Few;
        (now - self.reached_at > LONGEST_WAIT_MS).then_some(Ending::Lifted)
    }

    /// Returns the share of the probes from networks of which a source has come back over TCP.
    ///
    /// A busy network exceeds its budget for answers, so its returning sources stand for the others.
    fn returned_share(&self) -> f64 {
        let is_live = |network| self.outcomes.contains(&Outcome { network, has_returned: true });
        let from_live_networks = self.outcomes.iter().filter(|outcome| is_live(outcome.network)).count();
        from_live_networks as f64 / self.outcomes.len() as f64
    }

    /// Ends a trial by truncating all unknown sources. Warns, and stops answering, if resolvers seem unable to use TCP.
    fn watch_tcp(&mut self, truncation: &mut Truncation, address: IpAddr, tested: &Tested) {
        // A handshake proves nothing for long. It may come from a monitor inside the firewall.
        let has_tcp = tested.node.has_dns_over_tcp_clients(address);
        if has_tcp || truncation.is_trial() {
            self.reached_at = tested.now;
            self.is_reached = has_tcp;
        }
        let without_tcp_ms = tested.now - self.reached_at;
        // The repeaters so far may have got in before the rule, because the guard judges each query only after a wait.
        if without_tcp_ms <= LONGEST_WAIT_MS {
            truncation.repeaters.clear();
        }

        let mut udp_clients = ranked(truncation.repeaters.iter());
        udp_clients.retain(|(_, repeats)| *repeats > 1);
        // A resolver repeats a truncated query over UDP only if TCP has failed.
        let has_failed = udp_clients.iter().any(|(client, _)| !client.is_stub);
        let is_silenced = !self.is_reached && (has_failed || truncation.queries == Truncated::Silenced);
        let is_unanswered = is_silenced || (without_tcp_ms > UNANSWERED_MS && !udp_clients.is_empty());
        truncation.warning = is_unanswered.then_some(Warning::TruncationUnanswered(address));
        truncation.queries = if is_silenced { Truncated::Silenced } else { Truncated::Unknown };
    }
}
