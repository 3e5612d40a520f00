//! Carries the clients' packets and the floods through the cluster, and judges the fate of each.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_abi::signal;

use crate::client::{CLIENTS, Client, Opening, TCP_CLIENTS, is_one_way};
use crate::cluster::Cluster;
use crate::contract;
use crate::history::{Event, History, START};
use crate::network::{Flag, HostId, SECOND, Segment, Time};
use crate::outcome::{Outcome, Symptom};
use crate::program::{Action, Program};
use crate::stack::Reply;

struct Packet {
    segment: Segment,
    /// The hosts that it has reached. It is on its way to the last one.
    path: Vec<HostId>,
    signal: u32,
}

pub struct Traffic<'a> {
    history: &'a History,
    /// By port. The packets of floods have higher ports.
    clients: Vec<Client>,
    /// By arrival, and then in the order of sending.
    packets: BTreeMap<(Time, u64), Packet>,
    sent: u64,
    random: StdRng,
    pub outcome: Outcome,
}

impl<'a> Traffic<'a> {
    pub fn new(history: &'a History) -> Traffic<'a> {
        let ports = if history.setup.has_udp_port { 0..CLIENTS } else { 0..TCP_CLIENTS };
        let clients =
            ports.clone().map(|port| Client::new(port, history.seed, history.setup.has_affinity)).collect();
        let random = StdRng::seed_from_u64(!history.seed);
        let mut traffic = Traffic {
            history,
            clients,
            packets: BTreeMap::new(),
            sent: 0,
            random,
            outcome: Outcome::default(),
        };
        for port in ports {
            traffic.send(traffic.clients[usize::from(port)].segment, START + 50 * Time::from(port));
        }
        traffic
    }

    /// Moves the packets that arrive before `until`.
    pub fn advance(&mut self, cluster: &mut Cluster, until: Time) {
        for (event, flag) in [(Event::SynFlood, Flag::Syn), (Event::AckFlood, Flag::Ack)] {
            for at in (cluster.clock.now..until).step_by(5).filter(|_| cluster.faults.has(event)) {
                let sequence: u32 = self.random.random();
                self.send(Segment { client: sequence.into(), port: CLIENTS, flag, sequence }, at);
            }
        }
        while let Some(next) = self.packets.first_entry().filter(|next| next.key().0 < until) {
            let ((at, _), packet) = next.remove_entry();
            cluster.clock.now = at;
            self.arrive(cluster, packet);
        }
    }

    pub fn close_all(&mut self, cluster: &mut Cluster) {
        self.packets.clear();
        (0..self.clients.len()).for_each(|port| self.count(port, None, cluster.clock.now));
        cluster.hosts.iter_mut().for_each(|host| host.stack.clear());
    }

    /// No handshake runs into a pause, where it would take hours.
    fn send(&mut self, segment: Segment, mut at: Time) {
        let mut pauses = self.history.steps.iter().filter(|step| matches!(step.event, Event::Pause { .. }));
        if segment.flag == Flag::Syn
            && segment.port < CLIENTS
            && let Some(pause) = pauses.find(|step| (step.from - 5 * SECOND..step.until).contains(&at))
        {
            at = pause.until + SECOND / 2;
        }
        self.schedule(Packet { segment, path: Vec::new(), signal: signal::NONE }, at);
    }

    fn schedule(&mut self, packet: Packet, at: Time) {
        self.sent += 1;
        self.packets.insert((at, self.sent), packet);
    }

    fn arrive(&mut self, cluster: &mut Cluster, mut packet: Packet) {
        let (segment, now) = (packet.segment, cluster.clock.now);
        if packet.path.is_empty() {
            packet.path.extend(cluster.router.next_hop(&segment, &cluster.faults));
        }
        let (id, tunnel) = match packet.path[..] {
            [ingress] if cluster.faults.is_online(ingress) => (ingress, None),
            [.., from, to] if cluster.faults.reaches(from, to) && !cluster.loses_packet() => {
                (to, Some((from, packet.signal)))
            }
            _ => return self.finish(cluster, &packet, Reply::None),
        };
        let (host, setup) = (&mut cluster.hosts[id], &self.history.setup);
        let action = match &mut host.program {
            Some(program) => program.receive(&segment, tunnel, host.stack.socket(segment.port, setup), now),
            None if id >= setup.nodes => Action::Deliver,
            None => Action::Drop,
        };
        let reply = match action {
            Action::Send(to, signal) => {
                packet.path.push(to);
                let arrival = now + self.random.random_range(0..=setup.lan_delay);
                return self.schedule(Packet { signal, ..packet }, arrival);
            }
            Action::Deliver if segment.port < CLIENTS => {
                host.stack.receive(id, &segment, &cluster.faults, now)
            }
            Action::Deliver | Action::Drop => Reply::None,
        };
        let reply = match &mut host.program {
            // For a one-way sender, the reply only tells the checker which pod got the datagram.
            Some(program) if !is_one_way(segment.port) => leave(program, &segment, reply, now),
            _ => reply,
        };
        self.finish(cluster, &packet, reply);
    }

    /// Lets the client react to the reply.
    fn finish(&mut self, cluster: &mut Cluster, Packet { segment, path, .. }: &Packet, reply: Reply) {
        let (port, now) = (usize::from(segment.port), cluster.clock.now);
        let Some(opening) = self.clients.get(port).map(|client| client.opening) else { return };
        let describe = || {
            format!(
                "{now} ms: {:?} from port {port} went to the hosts {path:?} and got {reply:?}; {opening:?}",
                segment.flag
            )
        };
        let is_answered = matches!(reply, Reply::Answer(_));
        let is_due = (opening.is_none() || !is_answered) && contract::must_answer(self.history, now);
        self.outcome.judged_attempts += u64::from(is_due && opening.is_none());
        // Any datagram could begin a session. Planned work may end the sessions that pass through a drained node.
        let may_end = self.history.setup.is_planned
            && opening.is_some_and(|opening| !contract::protects(self.history, opening, now));
        if is_due && !is_answered && !may_end && matches!(segment.flag, Flag::Syn | Flag::Datagram) {
            let symptom = if contract::lacks_agent(self.history, now) {
                Symptom::UnansweredWithoutAgent
            } else {
                Symptom::Unanswered
            };
            self.outcome.fail(symptom, describe());
        }
        let is_broken = opening.is_some_and(|opening| match reply {
            Reply::Answer(pod) => {
                segment.flag == Flag::Datagram && (pod, path.last()) != (opening.pod, Some(&opening.holder))
            }
            Reply::Reset => true,
            // Planned work may cost an open TCP connection a few retransmissions.
            Reply::None | Reply::RoutedBack
                if self.history.setup.is_planned && segment.flag != Flag::Datagram =>
            {
                self.clients[port].is_stalled()
            }
            Reply::None | Reply::RoutedBack => is_due,
        });
        let holder = opening.map(|opening| &mut cluster.hosts[opening.holder].stack);
        if reply == Reply::Reset && holder.as_ref().is_some_and(|stack| stack.has(segment)) {
            self.outcome.reset_holders.extend(opening.map(|opening| opening.holder));
        }
        let client = &mut self.clients[port];
        if let (None, Reply::Answer(pod), Some(&holder)) = (opening, reply, path.last()) {
            if let Some(last) = client.last_opening
                && last.pod != pod
                && contract::protects(self.history, last, now)
            {
                self.outcome.fail(Symptom::MovedClient, format!("{}, after {last:?}", describe()));
            }
            client.open(Opening { at: now, pod, holder });
        }
        let pause = match reply {
            _ if is_broken => None,
            Reply::Answer(_) => client.on_answer(now),
            _ => Some(client.on_loss()),
        };
        let pause = pause.unwrap_or_else(|| {
            holder.into_iter().for_each(|stack| stack.remove(segment.port));
            self.count(port, is_broken.then(describe), now);
            self.clients[port].reopen()
        });
        self.send(self.clients[port].segment, now + self.history.setup.round_trip + pause);
    }

    /// Counts a connection that has ended. A broken one has a description.
    fn count(&mut self, port: usize, breakage: Option<String>, now: Time) {
        let Client { opening: Some(opening), segment, .. } = self.clients[port] else {
            return;
        };
        let (counts, symptom) = match segment.flag {
            Flag::Datagram if is_one_way(segment.port) => (&mut self.outcome.one_way, None),
            Flag::Datagram => (&mut self.outcome.udp, Some(Symptom::BrokenUdp)),
            _ => (&mut self.outcome.tcp, Some(Symptom::BrokenTcp)),
        };
        let is_protected = contract::protects(self.history, opening, now);
        counts.opened += 1;
        counts.protected += u64::from(is_protected);
        match breakage {
            Some(description) if is_protected => {
                counts.broken += 1;
                if let Some(symptom) = symptom {
                    self.outcome.fail(symptom, description);
                }
            }
            breakage => counts.unprotected_broken += u64::from(breakage.is_some()),
        }
    }
}

/// Passes a host's reply through its programs at egress.
fn leave(program: &mut Program, segment: &Segment, reply: Reply, now: Time) -> Reply {
    match reply {
        Reply::Reset | Reply::RoutedBack if program.flows.refute_claim() => return Reply::None,
        Reply::Reset => program.flows.record_reset(segment, now),
        Reply::Answer(_) => program.flows.record_answer(segment, now),
        Reply::RoutedBack | Reply::None => {}
    }
    reply
}
