//! Sorts a guard's samples by their kind, and later by the node's reaction.

use sluice_plan::protocol::UDP;

use super::Guard;
use crate::mine::{Packet, Reaction, is_amplified, reflector_port};
use crate::standby::armed::Armed;
use crate::standby::defences::{self, dns_truncation, heavy_sources, syn_challenge};
use crate::standby::excess::Excess;
use crate::standby::limits;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::{Rule, Traffic};
use crate::standby::signs::Sign;
use crate::standby::waiting::{Wait, Waiter};
use crate::tuning::TUNING;

pub(super) const MAX_EXCESSES: usize = 256;
const SYNS: Traffic = Traffic::Syns { port: None };

impl Guard {
    pub(super) fn receive(&mut self, sample: &NodeSample, node: &dyn Node, now: i64) {
        let (packet, threshold) = (&sample.packet, self.known.threshold(sample.packet.destination().into()));
        let Some(kind) =
            Traffic::of(packet).filter(|_| self.known.targets.nets_of(packet.destination()).is_some())
        else {
            return;
        };
        self.count_arrival(sample, node, now);
        if sample.treatment == Treatment::Wanted {
            self.count_query(sample, node, now);
            self.count_answer(sample, node);
            self.count_ignored(sample, node, now);
            return self.known.learn(packet, Reaction::Wanted, now);
        }
        let mut is_armed = false;
        if let Some(armed) = self.rule_of(packet) {
            armed.add(sample);
            is_armed = true;
        } else {
            self.count_query(sample, node, now);
        }
        let (traffic, wait) = match (sample.treatment, kind) {
            (Treatment::Trickled, Traffic::ClosedPorts { .. }) => (None, Wait::Kernel),
            (Treatment::Passed, _) if is_armed => (None, Wait::Application),
            (Treatment::Passed, Traffic::ClosedPorts { .. }) => self.sort_datagram(packet, node),
            (Treatment::Passed | Treatment::Balanced, SYNS) => (Some(kind), Wait::Handshake),
            // The admitted SYNs show whether these are forged.
            (Treatment::OverCapacity, SYNS) if !is_armed && !sample.is_at_backend => {
                (Some(kind), Wait::Handshake)
            }
            (Treatment::Passed, _) | (Treatment::Balanced, Traffic::EchoRequests) => {
                (Some(kind), Wait::Kernel)
            }
            (Treatment::Balanced, Traffic::Segments { .. }) => {
                let Some(handshakes) = syn_challenge::handshakes_of(sample) else { return };
                let excess = self.excess(packet, SYNS, Wait::Handshake, now);
                if let Some(excess) = excess.filter(|excess| excess.failed_share(now).is_none()) {
                    excess.subtract(sample.load(threshold) * handshakes);
                }
                return;
            }
            (Treatment::Dropped, _) => {
                return dns_truncation::note_failure(packet, &mut self.known.signs, now);
            }
            _ => return,
        };
        let is_blind = sample.treatment == Treatment::Balanced || kind == Traffic::EchoRequests;
        if (sample.flow.is_some() || is_blind) && !self.known.is_exempt(packet, node) {
            let mistakes = self.known.mistakes.iter().filter(|(rule, _)| rule.matches(packet));
            let (traffic, wait) = match mistakes.map(|(_, at)| *at).max() {
                Some(at) if now - at < TUNING.rearm_delay_ms => (None, wait),
                Some(_) if !is_blind => (traffic, Wait::SlowApplication),
                // A proposal is not urgent, and has no trickle that would correct it.
                _ if !is_blind && !self.known.settings.is_automatic() => {
                    (traffic, wait.max(Wait::Application))
                }
                _ => (traffic, wait),
            };
            let silence =
                if let Some(Traffic::Junk { port }) = traffic { node.silence_of(port) } else { None };
            self.waiting.add(
                wait,
                now,
                Waiter { sample: sample.clone(), traffic, sent_at: now - silence.unwrap_or(0) },
            );
        }
    }

    /// Counts a new flow or a request towards the capacity of its service.
    fn count_arrival(&mut self, sample: &NodeSample, node: &dyn Node, now: i64) {
        let Some(rule) = limits::rule_for(sample, node) else { return };
        let enforced = self.armed.iter_mut().find(|armed| armed.rule == rule && !armed.is_proposed);
        let counts = enforced.is_some() || self.limits.counts_on_arrival(&rule, sample, &self.known.settings);
        if !counts || self.known.is_never_dropped(&sample.packet, node) {
            return;
        }
        if let Some(armed) = enforced {
            armed.add(sample);
        }
        self.limits.add(rule, sample, &self.known.settings, now);
    }

    /// Counts a new flow that the node has served, unless it was counted on arrival.
    fn count_served(&mut self, sample: &NodeSample, node: &dyn Node, arrived: i64) {
        let Some(rule) = limits::rule_for(sample, node) else { return };
        let is_enforced = self.armed.iter().any(|armed| armed.rule == rule && !armed.is_proposed);
        if !is_enforced && self.limits.counts_when_served(&rule, &self.known.settings) {
            self.limits.add(rule, sample, &self.known.settings, arrived);
        }
    }

    /// Takes a sample that no armed rule has tested.
    fn count_query(&mut self, sample: &NodeSample, node: &dyn Node, now: i64) {
        let Some(rule) = dns_truncation::rule_for(sample) else { return };
        let began = match self.armed.iter_mut().find(|armed| armed.rule == rule) {
            Some(proposed) if proposed.is_proposed => proposed.began,
            Some(armed) => return armed.add(sample),
            None => now - TUNING.known_after_ms,
        };
        let load = sample.load(self.known.threshold_of(&rule));
        if dns_truncation::counts(sample, &rule, began, &self.known, node)
            && let Some(excess) = self.excess(&sample.packet, rule.traffic, Wait::Kernel, now)
        {
            excess.add(sample.clone(), now, load);
        }
    }

    fn count_answer(&mut self, sample: &NodeSample, node: &dyn Node) {
        match sample.flow.filter(|_| sample.packet.protocol() == UDP) {
            Some(flow) if node.is_ignored(flow) => self.known.answers.add_ignored(sample),
            Some(_) => self.known.answers.add_answered(sample),
            None => {}
        }
    }

    fn count_ignored(&mut self, sample: &NodeSample, node: &dyn Node, now: i64) {
        let (packet, load) =
            (&sample.packet, sample.load(self.known.threshold(sample.packet.destination().into())));
        if let Some(port) =
            packet.destination_port().filter(|_| heavy_sources::is_ignored(sample, &self.known, node))
            && let Some(excess) = self.excess(packet, Traffic::HeavySources { port }, Wait::Kernel, now)
        {
            excess.add(
                NodeSample { packet: packet.clone().with_reaction(Reaction::Unanswered), ..sample.clone() },
                now,
                load,
            );
            excess.note_activity(now - node.silence_of(port).unwrap_or(0), now);
        }
    }

    fn sort_datagram(&self, packet: &Packet, node: &dyn Node) -> (Option<Traffic>, Wait) {
        let (address, port) = (packet.destination(), packet.destination_port().unwrap_or_default());
        let has_receiver = self.known.has_receiver(address, port);
        if reflector_port(packet).is_some() && (!has_receiver || is_amplified(packet)) {
            (Some(Traffic::Replies { source_port: None }), Wait::Kernel)
        } else if self.known.signs.has(Sign::Serves(address, port)) {
            // The retry test delays every new client. The leader may find a pattern that delays none.
            let waits_longer = node.has_leader() || self.known.signs.has(Sign::IsSlow(address, port));
            (
                Some(Traffic::Junk { port }),
                if waits_longer { Wait::SlowApplication } else { Wait::Application },
            )
        } else if has_receiver {
            (None, Wait::Application)
        } else {
            (Some(Traffic::ClosedPorts { port: None }), Wait::Kernel)
        }
    }

    /// Returns the rule that the data plane applies to the packet. A rule that admits no retry has precedence.
    fn rule_of(&mut self, packet: &Packet) -> Option<&mut Armed> {
        let is_open = packet.destination_port().is_some_and(|port| self.receivers.open_ports.contains(&port));
        let matching = self.armed.iter_mut().filter(|armed| {
            armed.matches(packet) && !(is_open && armed.rule.traffic == Traffic::ClosedPorts { port: None })
        });
        matching.max_by_key(|armed| {
            armed.rule.traffic.connection() == Some(sluice_policy::pattern::Connection::Unrequested)
        })
    }

    /// Takes a sample that was read at `arrived`, and has now had its wait.
    pub(super) fn judge(&mut self, waiter: Waiter, wait: Wait, arrived: i64, node: &dyn Node, now: i64) {
        let Waiter { mut sample, traffic, sent_at } = waiter;
        let reaction = sample.flow.map_or(Reaction::Unknown, |flow| node.reaction(flow, now - arrived));
        sample.packet = sample.packet.with_reaction(reaction);
        self.known.learn(&sample.packet, reaction, now);
        if sample.treatment == Treatment::Passed
            && matches!(reaction, Reaction::Unanswered | Reaction::Rejected)
        {
            dns_truncation::note_failure(&sample.packet, &mut self.known.signs, now);
        }
        let is_udp = sample.packet.protocol() == UDP;
        if let Some(port) = sample.packet.destination_port().filter(|_| is_udp) {
            self.learn_port(&sample, port, traffic.is_none(), wait, node, now);
            if reaction == Reaction::Unanswered
                && wait < Wait::SlowApplication
                && self.known.has_receiver(sample.packet.destination(), port)
            {
                let waiter = Waiter { sample: sample.clone(), traffic: None, sent_at };
                self.waiting.add(Wait::SlowApplication, arrived, waiter);
            }
        }
        let is_served = sample.treatment == Treatment::Passed
            && (reaction == Reaction::Accepted || (is_udp && reaction.is_reply()));
        // The start of a flood of queries is no crowd.
        if is_served && self.rule_of(&sample.packet).is_none_or(|armed| armed.truncated.is_none()) {
            self.count_served(&sample, node, arrived);
            let port = sample.packet.destination_port().filter(|_| is_udp);
            port.into_iter().for_each(|port| self.known.requests.add(&sample, port, arrived));
        }
        if let Some(&mut Armed { rule, began, .. }) = self.rule_of(&sample.packet) {
            let is_new = !self.known.senders.is_client(sample.packet.source(), &rule, began);
            return self
                .rule_of(&sample.packet)
                .into_iter()
                .for_each(|armed| armed.add_admitted(&sample, is_served, is_new));
        }
        if is_udp || matches!(traffic, Some(SYNS | Traffic::EchoRequests)) {
            self.known.senders.add(&sample, reaction, arrived);
        }
        if matches!(traffic, Some(Traffic::Junk { .. })) && reaction.is_reply() {
            self.known.answers.add_answered(&sample);
        }
        if let Some(Traffic::Junk { port }) = traffic.filter(|_| reaction == Reaction::Unanswered) {
            self.known.answers.add_ignored(&sample);
            // The bots that no answer has reached yet join the ban of the others.
            let ban =
                Rule { target: sample.packet.destination().into(), traffic: Traffic::HeavySources { port } };
            if self.armed.iter().any(|armed| armed.rule == ban) {
                self.count(sample.clone(), ban.traffic, Wait::Kernel, arrived, now);
            }
        }
        if let Some(traffic) = traffic {
            if let Some(excess) = self.excess(&sample.packet, traffic, wait, now) {
                excess.note_activity(sent_at, arrived);
            }
            self.count(sample, traffic, wait, arrived, now);
        }
    }

    fn count(&mut self, sample: NodeSample, traffic: Traffic, wait: Wait, arrived: i64, now: i64) {
        let (target, port) = (sample.packet.destination().into(), sample.packet.destination_port());
        let (threshold, of_service) = (
            self.known.threshold(target),
            self.known.threshold_of(&Rule { target, traffic: Traffic::Syns { port } }),
        );
        if let Some((_, failed)) = self.shared.0.get_mut(&sample.packet.source()).filter(|_| traffic == SYNS)
        {
            *failed += f64::from(sample.packet.reaction() == Reaction::Answered) * sample.load(threshold);
            return;
        }
        let Some(excess) = self.excess(&sample.packet, traffic, wait, now) else { return };
        // A load balancer that serves no share itself cannot tell forged SYNs from those that a backend's limit drops.
        let sees_handshakes = sample.treatment != Treatment::Balanced || excess.failed_share(now).is_some();
        let load = sample.load(if traffic == SYNS && sees_handshakes { of_service } else { threshold });
        match defences::weight(traffic, &sample, excess, now) * load {
            offset @ ..0.0 => excess.subtract(-offset),
            load => excess.add(sample, arrived, load),
        }
    }

    fn excess(&mut self, packet: &Packet, traffic: Traffic, wait: Wait, now: i64) -> Option<&mut Excess> {
        let nets = self.known.targets.nets_of(packet.destination())?;
        let service = Rule { target: nets.host, traffic: Traffic::Syns { port: packet.destination_port() } };
        let rule = match traffic {
            // Another address may receive a one-way stream at the same port.
            Traffic::Junk { .. } | Traffic::HeavySources { .. } | Traffic::Queries => {
                Rule { target: nets.host, traffic }
            }
            // A low capacity must not get other services challenged.
            SYNS if self.known.threshold_of(&service) != self.known.threshold(nets.host) => service,
            _ => Rule { target: nets.whole, traffic },
        };
        let key = (rule, wait);
        (self.excesses.len() < MAX_EXCESSES || self.excesses.contains_key(&key)).then_some(())?;
        let excess = self.excesses.entry(key).or_default();
        excess.used_at = now;
        Some(excess)
    }

    /// Notes how fast a UDP port answers, whether it has closed, and whether the node has begun to translate it.
    fn learn_port(
        &mut self,
        sample: &NodeSample,
        port: u16,
        is_second_look: bool,
        wait: Wait,
        node: &dyn Node,
        now: i64,
    ) {
        let (address, reaction) = (sample.packet.destination(), sample.packet.reaction());
        match (reaction.is_reply(), wait) {
            (true, Wait::SlowApplication) if is_second_look => {
                self.known.signs.see(Sign::IsSlow(address, port), now)
            }
            (true, Wait::Application) => self.known.signs.forget(Sign::IsSlow(address, port)),
            _ => {}
        }
        if reaction == Reaction::Unanswered {
            self.receivers.note_silence(&sample.packet, port, &self.known.signs);
        }
        if sample.treatment == Treatment::Trickled && node.is_translated(&sample.packet) == Some(true) {
            self.known.signs.confirm(Sign::Receives(address, port), now);
        }
        if reaction == Reaction::Rejected && self.known.signs.has(Sign::rejects(&sample.packet)) {
            self.known.signs.forget(Sign::Receives(address, port));
        }
    }
}
