//! Passes each sample to the defences: first as it arrives, and again with the node's reaction.

use sluice_abi::{armed_action, packet_class};
use sluice_plan::protocol::UDP;

use super::Guard;
use crate::mine::{Packet, Reaction};
use crate::standby::armed::Armed;
use crate::standby::defence::{Arrival, Context, Judged, Suspicion};
use crate::standby::defences::Defences;
use crate::standby::limits;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::Rule;
use crate::standby::traffic::class_of;
use crate::standby::waiting::{Wait, Waiter};
use crate::tuning::TUNING;

impl Guard {
    /// Takes a new sample. Every defence observes it, and it waits for the node's reaction if one of them suspects it.
    pub(super) fn receive(&mut self, sample: &NodeSample, node: &dyn Node, now: i64) {
        let packet = &sample.packet;
        let Some(class) = class_of(packet) else { return };
        // The protection does not cover this destination.
        if self.knowledge.targets.nets_of(packet.destination()).is_none() {
            return;
        }
        self.count_arrival(sample, node, now);
        if packet.is_syn() && matches!(sample.treatment, Treatment::Passed | Treatment::Wanted) {
            self.connections.add(sample, &self.knowledge.settings, now);
        }

        let is_wanted = sample.treatment == Treatment::Wanted;
        let testing_rule = if is_wanted { None } else { self.rule_of(packet) };
        if let Some(position) = testing_rule {
            self.armed[position].add(sample);
        }
        let arrival = Arrival { sample, class, is_tested: testing_rule.is_some() };
        let (defences, mut context) = self.defences_and_context(node, now);
        for defence in defences.all() {
            defence.observe(&arrival, &mut context);
        }

        if is_wanted {
            self.knowledge.learn(packet, Reaction::Wanted, now);
        } else if let Some(suspicion) = self.suspect(&arrival, node) {
            self.enqueue(&arrival, suspicion, node, now);
        }
    }

    /// Takes a sample that was read at `arrived`, and whose wait is now over.
    pub(super) fn judge(&mut self, waiter: Waiter, wait: Wait, arrived: i64, node: &dyn Node, now: i64) {
        let Waiter { mut sample, wide, sent_at } = waiter;
        let reaction = sample.flow.map_or(Reaction::Unknown, |flow| node.reaction(flow, now - arrived));
        sample.packet = sample.packet.with_reaction(reaction);
        self.knowledge.learn(&sample.packet, reaction, now);

        let testing_rule = self.rule_of(&sample.packet);
        let suspected = wide.map(|wide| wide.traffic);
        let judged = Judged { sample: &sample, suspected, wait, arrived, is_tested: testing_rule.is_some() };
        let (defences, mut context) = self.defences_and_context(node, now);
        for defence in defences.all() {
            defence.learn(&judged, &mut context);
        }
        self.wait_for_slow_answer(&judged);

        let is_datagram = judged.udp_port().is_some();
        let is_served = sample.treatment == Treatment::Passed
            && (reaction == Reaction::Accepted || (is_datagram && reaction.is_reply()));
        // The queries that pass a truncation may be the start of its flood, so they must not count as a crowd of clients.
        let is_under_truncation =
            testing_rule.is_some_and(|position| self.armed[position].kind.truncated().is_some());
        if is_served && !is_under_truncation {
            self.count_served(&judged, node);
        }
        // A datagram that waits for a slow answer is judged twice, and suspected only the first time.
        if is_datagram && testing_rule.is_none() && (is_served || suspected.is_some()) {
            self.limits.note_first_datagram(&sample, arrived);
        }
        if sample.packet.is_syn() && reaction == Reaction::Answered {
            self.limits.note_listener(&sample, &self.knowledge.settings, arrived);
        }

        let threshold = self.knowledge.settings.packets_per_second;
        // A sample that an armed rule has admitted only tells about that rule, and adds to no excess.
        if let Some(position) = testing_rule {
            let armed = &mut self.armed[position];
            let is_new = !self.knowledge.senders.is_client(sample.packet.source(), &armed.rule, armed.began);
            armed.add_admitted(&sample, is_served, is_new);
            if is_datagram && armed.spared.contains(&sample.packet.source()) {
                self.knowledge.senders.add(&sample, reaction, threshold, arrived);
            }
            return;
        }

        let opens_flow =
            matches!(class_of(&sample.packet), Some(packet_class::SYN | packet_class::ECHO_REQUEST));
        if sample.packet.protocol() == UDP || (opens_flow && wide.is_some()) {
            self.knowledge.senders.add(&sample, reaction, threshold, arrived);
        }
        self.add_to_excess(Waiter { sample, wide, sent_at }, wait, arrived, now);
    }

    /// Returns the first defence's claim on the sample. A packet that an armed rule has let through is only learned from.
    fn suspect(&mut self, arrival: &Arrival, node: &dyn Node) -> Option<Suspicion> {
        match arrival.sample.treatment {
            Treatment::Trickled if arrival.udp_port().is_some() => {
                Some(Suspicion::only_to_learn(Wait::Kernel))
            }
            Treatment::Passed if arrival.is_tested => Some(Suspicion::only_to_learn(Wait::Application)),
            _ => self
                .defences
                .all()
                .into_iter()
                .find_map(|defence| defence.suspect(arrival, &self.knowledge, node)),
        }
    }

    /// Lets the sample wait for the node's reaction. After a mistake, the guard waits longer.
    fn enqueue(&mut self, arrival: &Arrival, suspicion: Suspicion, node: &dyn Node, now: i64) {
        let sample = arrival.sample;
        let needs_reaction =
            sample.treatment != Treatment::Balanced && arrival.class != packet_class::ECHO_REQUEST;
        if (needs_reaction && sample.flow.is_none()) || self.knowledge.is_exempt(&sample.packet, node) {
            return;
        }
        let Suspicion { mut wide, mut wait, silence_ms } = suspicion;
        let mistakes = self.knowledge.mistakes.iter().filter(|(rule, _)| rule.matches(&sample.packet));
        match mistakes.map(|(_, lifted_at)| *lifted_at).max() {
            Some(lifted_at) if now - lifted_at < TUNING.rearm_delay_ms => wide = None,
            Some(_) if needs_reaction => wait = Wait::SlowApplication,
            // A proposal is not urgent, and has no trickle that would correct it.
            None if needs_reaction && !self.knowledge.settings.is_automatic() => {
                wait = wait.max(Wait::Application)
            }
            _ => {}
        }
        self.waiting.add(wait, now, Waiter { sample: sample.clone(), wide, sent_at: now - silence_ms });
    }

    /// Lets an unanswered datagram wait again. A late answer shows the guard that its port is slow.
    fn wait_for_slow_answer(&mut self, judged: &Judged) {
        let packet = &judged.sample.packet;
        let has_receiver =
            judged.udp_port().is_some_and(|port| self.knowledge.has_receiver(packet.destination(), port));
        if has_receiver && packet.reaction() == Reaction::Unanswered && judged.wait < Wait::SlowApplication {
            let waiter = Waiter { sample: judged.sample.clone(), wide: None, sent_at: judged.arrived };
            self.waiting.add(Wait::SlowApplication, judged.arrived, waiter);
        }
    }

    fn add_to_excess(&mut self, waiter: Waiter, wait: Wait, arrived: i64, now: i64) {
        let Some(wide) = waiter.wide else { return };
        let Some(defence) = self.defences.against(wide.traffic) else { return };
        let Some(excess) = self.excesses.of(wide, wait, now) else { return };
        excess.note_activity(waiter.sent_at, arrived);
        let load = defence.load(&waiter.sample, excess, &self.knowledge, now);
        // A negative load is an answer, which offsets ignored packets.
        if load < 0.0 {
            excess.subtract(-load);
        } else {
            excess.add(waiter.sample, arrived, load);
        }
    }

    /// Counts a new flow or a request towards the capacity of its service.
    fn count_arrival(&mut self, sample: &NodeSample, node: &dyn Node, now: i64) {
        let Some(rule) = limits::rule_for(sample, node) else { return };
        let enforced = self.position_if_enforced(&rule);
        let counts =
            enforced.is_some() || self.limits.counts_on_arrival(&rule, sample, &self.knowledge.settings);
        if !counts
            || self.knowledge.is_never_dropped(sample.packet.source(), node)
            || self.limits.uploads.is_continued_by(sample)
        {
            return;
        }
        if let Some(position) = enforced {
            self.armed[position].add(sample);
        }
        self.limits.add(rule, sample, &self.knowledge.settings, now);
    }

    /// Takes a new flow that the node has served. It counts towards a limit, unless it did so on arrival.
    fn count_served(&mut self, judged: &Judged, node: &dyn Node) {
        let sample = judged.sample;
        if let Some(rule) = limits::rule_for(sample, node)
            && self.position_if_enforced(&rule).is_none()
            && self.limits.counts_when_served(&rule, &self.knowledge.settings)
        {
            self.limits.add(rule, sample, &self.knowledge.settings, judged.arrived);
        }
        if let Some(port) = judged.udp_port() {
            self.knowledge.requests.add(sample, port, judged.arrived);
        }
    }

    /// Returns the position of the rule, if the data plane has it.
    fn position_if_enforced(&self, rule: &Rule) -> Option<usize> {
        self.armed.iter().position(|armed| armed.rule == *rule && !armed.is_proposed)
    }

    /// Returns the position of the defence that the data plane applies to the packet. A rule that admits no retry has precedence.
    fn rule_of(&self, packet: &Packet) -> Option<usize> {
        let applies = |armed: &Armed| {
            armed.matches(packet) && !self.defences.no_receiver.leaves_out(&armed.rule, packet)
        };
        let is_strict =
            |armed: &Armed| armed.rule.traffic.description().action == armed_action::DROP_UNREQUESTED;
        let matching = self.armed.iter().enumerate().filter(|(_, armed)| applies(armed));
        matching.max_by_key(|(_, armed)| is_strict(armed)).map(|(position, _)| position)
    }

    /// Splits the guard into its defences and the parts that they may change.
    fn defences_and_context<'a>(
        &'a mut self,
        node: &'a dyn Node,
        now: i64,
    ) -> (&'a mut Defences, Context<'a>) {
        let Guard { defences, knowledge, excesses, armed, .. } = self;
        (defences, Context { knowledge, excesses, armed, node, now })
    }
}
