//! Sorts a guard's samples by their kind, and later by the node's reaction.

use sluice_plan::protocol::UDP;

use super::Guard;
use crate::mine::{Packet, Reaction, is_amplified, reflector_port};
use crate::standby::armed::Armed;
use crate::standby::excess::Excess;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::{Rule, Traffic};
use crate::standby::signs::Sign;
use crate::standby::waiting::{Wait, Waiter};
use crate::tuning::TUNING;

pub(super) const MAX_EXCESSES: usize = 256;
/// A load balancer sees no answers. Each real connection sends it at least this many segments of at most this length.
const SMALL_SEGMENTS: f64 = 2.0;
const SMALL_SEGMENT: u32 = 200;

const SYNS: Traffic = Traffic::Syns { port: None };

impl Guard {
    pub(super) fn receive(&mut self, sample: &NodeSample, node: &impl Node, now: i64) {
        let (packet, threshold) = (&sample.packet, self.threshold(sample.packet.destination().into()));
        let Some(kind) = Traffic::of(packet).filter(|_| self.targets.nets_of(packet.destination()).is_some())
        else {
            return;
        };
        self.count_arrival(sample, node, now);
        if sample.treatment == Treatment::Wanted {
            return self.learn(packet, Reaction::Wanted, now);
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
            (Treatment::Balanced, Traffic::Segments { .. }) if sample.captured.length <= SMALL_SEGMENT => {
                let excess = self.excess(packet, SYNS, Wait::Handshake, now);
                if let Some(excess) = excess.filter(|excess| excess.failed_share(now).is_none()) {
                    excess.subtract(sample.load(threshold) / SMALL_SEGMENTS);
                }
                return;
            }
            (Treatment::Dropped, _) => return self.note_failure(packet, now),
            _ => return,
        };
        let is_blind = sample.treatment == Treatment::Balanced || kind == Traffic::EchoRequests;
        if (sample.flow.is_some() || is_blind) && !self.is_exempt(packet, node) {
            let mistakes = self.mistakes.iter().filter(|(rule, _)| rule.matches(packet));
            let (traffic, wait) = match mistakes.map(|(_, at)| *at).max() {
                Some(at) if now - at < TUNING.pause_ms => (None, wait),
                Some(_) if !is_blind => (traffic, Wait::SlowApplication),
                // A proposal is not urgent, and has no trickle that would correct it.
                _ if !is_blind && !self.settings.is_automatic() => (traffic, wait.max(Wait::Application)),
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

    fn sort_datagram(&self, packet: &Packet, node: &impl Node) -> (Option<Traffic>, Wait) {
        let (address, port) = (packet.destination(), packet.destination_port().unwrap_or_default());
        let has_receiver = self.has_receiver(address, port);
        if reflector_port(packet).is_some() && (!has_receiver || is_amplified(packet)) {
            (Some(Traffic::Replies { source_port: None }), Wait::Kernel)
        } else if self.signs.has(Sign::Serves(address, port)) {
            // The retry test delays every new client. The leader may find a pattern that delays none.
            let waits_longer = node.has_leader() || self.signs.has(Sign::IsSlow(address, port));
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

    pub(super) fn is_never_dropped(&self, packet: &Packet, node: &impl Node) -> bool {
        let (source, settings) = (packet.source(), &self.settings);
        settings.never_drop.iter().any(|net| net.contains(&source))
            || settings.exempt_sets.iter().any(|set| node.is_in_set(set, source))
    }

    /// Exempt are the sources that no rule drops, and the traffic whose mitigation a user has rejected.
    fn is_exempt(&self, packet: &Packet, node: &impl Node) -> bool {
        self.is_never_dropped(packet, node)
            || self.settings.rejections.iter().any(|rejection| {
                rejection.target.contains(&packet.destination())
                    && rejection.protocol.is_none_or(|protocol| protocol == packet.protocol())
                    && rejection.destination_port.is_none_or(|port| packet.destination_port() == Some(port))
            })
    }

    /// Returns the rule that the data plane applies to the packet. A rule that admits no retry has precedence.
    fn rule_of(&mut self, packet: &Packet) -> Option<&mut Armed> {
        let is_open = packet.destination_port().is_some_and(|port| self.open_ports.contains(&port));
        let matching = self.armed.iter_mut().filter(|armed| {
            armed.matches(packet) && !(is_open && armed.rule.traffic == Traffic::ClosedPorts { port: None })
        });
        matching.max_by_key(|armed| {
            armed.rule.traffic.connection() == Some(sluice_policy::pattern::Connection::Unrequested)
        })
    }

    /// Takes a sample that was read at `arrived`, and has now had its wait.
    pub(super) fn judge(&mut self, waiter: Waiter, wait: Wait, arrived: i64, node: &impl Node, now: i64) {
        let Waiter { mut sample, traffic, sent_at } = waiter;
        let reaction = sample.flow.map_or(Reaction::Unknown, |flow| node.reaction(flow, now - arrived));
        sample.packet = sample.packet.with_reaction(reaction);
        self.learn(&sample.packet, reaction, now);
        if sample.treatment == Treatment::Passed
            && matches!(reaction, Reaction::Unanswered | Reaction::Rejected)
        {
            self.note_failure(&sample.packet, now);
        }
        let is_udp = sample.packet.protocol() == UDP;
        if let Some(port) = sample.packet.destination_port().filter(|_| is_udp) {
            self.learn_port(&sample, port, traffic.is_none(), wait, node, now);
            if reaction == Reaction::Unanswered
                && wait < Wait::SlowApplication
                && self.has_receiver(sample.packet.destination(), port)
            {
                let waiter = Waiter { sample: sample.clone(), traffic: None, sent_at };
                self.waiting.add(Wait::SlowApplication, arrived, waiter);
            }
        }
        let is_served = sample.treatment == Treatment::Passed
            && (reaction == Reaction::Accepted || (is_udp && reaction.is_reply()));
        // The start of a flood of queries is no crowd.
        if is_served && self.rule_of(&sample.packet).is_none_or(|armed| armed.truncated().is_none()) {
            self.count_served(&sample, arrived);
            let port = sample.packet.destination_port().filter(|_| is_udp);
            port.into_iter().for_each(|port| self.requests.add(&sample, port, arrived));
        }
        if let Some(armed) = self.rule_of(&sample.packet) {
            return armed.add_admitted(&sample, is_served);
        }
        if is_udp || traffic == Some(SYNS) {
            self.senders.add(&sample, reaction, arrived);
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
        let (threshold, of_service) =
            (self.threshold(target), self.threshold_of(&Rule { target, traffic: Traffic::Syns { port } }));
        if let Some(shared) = self.shared.get_mut(&sample.packet.source()).filter(|_| traffic == SYNS) {
            shared.failed +=
                f64::from(sample.packet.reaction() == Reaction::Answered) * sample.load(threshold);
            return;
        }
        let Some(excess) = self.excess(&sample.packet, traffic, wait, now) else { return };
        // A load balancer that serves no share itself cannot tell forged SYNs from those that a backend's limit drops.
        let sees_handshakes = sample.treatment != Treatment::Balanced || excess.failed_share(now).is_some();
        let load = sample.load(if traffic == SYNS && sees_handshakes { of_service } else { threshold });
        let reaction = sample.packet.reaction();
        let share = match (traffic, reaction) {
            (Traffic::EchoRequests, _) => 1.0,
            // The node's own share of a load balancer's connections stands for the others.
            (SYNS, Reaction::Unknown) if sample.treatment == Treatment::Balanced => {
                excess.failed_share(now).unwrap_or(1.0)
            }
            (SYNS, _) if sample.treatment == Treatment::OverCapacity => {
                excess.failed_share(now).unwrap_or(0.0)
            }
            // The node has only forwarded the packet.
            (_, Reaction::Unknown) => 0.0,
            (SYNS, _) => {
                excess.note_handshake(!reaction.is_welcome(), now);
                // Only the load balancer can challenge a SYN that comes out of its tunnel.
                f64::from(!reaction.is_welcome() && !sample.is_at_backend)
            }
            (Traffic::Junk { .. }, _) if reaction.is_reply() => {
                return excess.subtract(load / TUNING.answered - load);
            }
            _ => f64::from(!reaction.is_reply()),
        };
        excess.add(sample, arrived, share * load);
    }

    pub(super) fn excess(
        &mut self,
        packet: &Packet,
        traffic: Traffic,
        wait: Wait,
        now: i64,
    ) -> Option<&mut Excess> {
        let nets = self.targets.nets_of(packet.destination())?;
        let service = Rule { target: nets.host, traffic: Traffic::Syns { port: packet.destination_port() } };
        let rule = match traffic {
            // Another address may receive a one-way stream at the same port.
            Traffic::Junk { .. } | Traffic::Queries => Rule { target: nets.host, traffic },
            // A low capacity must not get other services challenged.
            SYNS if self.threshold_of(&service) != self.threshold(nets.host) => service,
            _ => Rule { target: nets.whole, traffic },
        };
        let key = (rule, wait);
        (self.excesses.len() < MAX_EXCESSES || self.excesses.contains_key(&key)).then_some(())?;
        let excess = self.excesses.entry(key).or_default();
        excess.used_at = now;
        Some(excess)
    }

    fn learn(&mut self, packet: &Packet, reaction: Reaction, now: i64) {
        if reaction.is_visible() {
            self.signs.see(Sign::Sends(packet.destination()), now);
        }
        match (reaction, packet.destination_port()) {
            (Reaction::Rejected, _) if packet.protocol() != sluice_plan::protocol::TCP => {
                self.signs.see(Sign::rejects(packet), now)
            }
            (_, Some(port)) if packet.protocol() == UDP && reaction.is_reply() => {
                self.signs.see(Sign::Serves(packet.destination(), port), now);
            }
            _ => {}
        }
    }

    /// Notes how fast a UDP port answers, whether it has closed, and whether the node has begun to translate it.
    fn learn_port(
        &mut self,
        sample: &NodeSample,
        port: u16,
        is_second_look: bool,
        wait: Wait,
        node: &impl Node,
        now: i64,
    ) {
        let (address, reaction) = (sample.packet.destination(), sample.packet.reaction());
        match (reaction.is_reply(), wait) {
            (true, Wait::SlowApplication) if is_second_look => {
                self.signs.see(Sign::IsSlow(address, port), now)
            }
            (true, Wait::Application) => self.signs.forget(Sign::IsSlow(address, port)),
            _ => {}
        }
        if reaction == Reaction::Unanswered {
            self.note_silence(&sample.packet, port);
        }
        if sample.treatment == Treatment::Trickled && node.is_translated(&sample.packet) == Some(true) {
            self.signs.confirm(Sign::Receives(address, port), now);
        }
        if reaction == Reaction::Rejected && self.signs.has(Sign::rejects(&sample.packet)) {
            self.signs.forget(Sign::Receives(address, port));
        }
    }
}
