//! Carries the clients' packets and the floods through the cluster, and judges the fate of each.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use sluice_abi::signal;

use crate::client::{Client, Opening};
use crate::cluster::Cluster;
use crate::history::{Event, History, START};
use crate::limits::Incident;
use crate::network::{Flag, HostId, SECOND, Segment, Time, address};
use crate::outcome::{Failure, Outcome, Symptom};
use crate::program::Action;
use crate::stack::Reply;

const CLIENTS: u16 = 80;
/// A change of the tables may cost a packet or two. This many losses in a row need an explanation.
const MAX_LOSSES: u32 = 3;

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
        let clients = (0..CLIENTS).map(|port| Client::new(port, history.seed)).collect();
        let random = StdRng::seed_from_u64(!history.seed);
        let mut traffic = Traffic {
            history,
            clients,
            packets: BTreeMap::new(),
            sent: 0,
            random,
            outcome: Outcome::default(),
        };
        (0..CLIENTS).for_each(|port| {
            traffic.send(traffic.clients[usize::from(port)].segment, START + 50 * Time::from(port))
        });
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
        cluster.hosts.iter_mut().for_each(|host| (0..CLIENTS).for_each(|port| host.stack.remove(port)));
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
            Action::Deliver if segment.port < CLIENTS => host.stack.receive(&segment, now),
            Action::Deliver | Action::Drop => Reply::None,
        };
        let is_withheld = matches!(reply, Reply::Reset | Reply::RoutedBack)
            && host.program.as_mut().is_some_and(|program| program.records.refute_claim());
        self.finish(cluster, &packet, if is_withheld { Reply::None } else { reply });
    }

    /// Lets the client react to the reply.
    fn finish(&mut self, cluster: &mut Cluster, Packet { segment, path, .. }: &Packet, reply: Reply) {
        let (port, now) = (usize::from(segment.port), cluster.clock.now);
        let Some(client) = self.clients.get_mut(port) else { return };
        client.has_moved |= client.opening.is_some_and(|opening| path.first() != Some(&opening.ingress));
        (self.outcome.packets, self.outcome.trips) =
            (self.outcome.packets + 1, self.outcome.trips + path.len().saturating_sub(1) as u64);
        match (reply, segment.flag) {
            (Reply::Answer, Flag::Syn) => {
                let (ingress, holder) = (path[0], path[path.len() - 1]);
                let was_outdated = cluster.outdated_since(ingress).is_some_and(|since| since + SECOND < now);
                let (was_diverted, was_planned) = (
                    cluster.leader.owner(segment) != Some(holder),
                    cluster.leader.held.contains(&address(holder)),
                );
                self.clients[port].opening =
                    Some(Opening { at: now, ingress, holder, was_outdated, was_diverted, was_planned });
                self.outcome.connections += 1;
            }
            (Reply::Answer, _) => {}
            (Reply::Reset, _) => self.judge(cluster, port, path, Symptom::Reset),
            (Reply::None, Flag::Syn) => self.judge(cluster, port, path, Symptom::Unanswered),
            (Reply::None | Reply::RoutedBack, _) => self.judge(cluster, port, path, Symptom::Stall),
        }
        let client = &mut self.clients[port];
        let pause = match reply {
            Reply::Answer => client.on_answer(now),
            Reply::None | Reply::RoutedBack => Some(client.on_loss()),
            Reply::Reset => None,
        };
        let pause = pause.unwrap_or_else(|| {
            client
                .opening
                .iter()
                .for_each(|opening| cluster.hosts[opening.holder].stack.remove(segment.port));
            client.reopen()
        });
        let next = client.segment;
        self.send(next, now + self.history.setup.round_trip + pause);
    }

    fn judge(&mut self, cluster: &Cluster, port: usize, path: &[HostId], symptom: Symptom) {
        let client = &mut self.clients[port];
        if let Some(limit) = (Incident { history: self.history, cluster, client, path, symptom }).limit() {
            let is_new = !std::mem::replace(&mut client.is_counted, true) || symptom == Symptom::Reset;
            *self.outcome.excused.entry((symptom, limit)).or_default() += u64::from(is_new);
            return;
        }
        client.unexplained += 1;
        if symptom == Symptom::Reset || client.unexplained >= MAX_LOSSES {
            let (now, flag) = (cluster.clock.now, client.segment.flag);
            let description = format!(
                "{now} ms: {flag:?} from port {port} went to the hosts {path:?}; {:?}",
                client.opening
            );
            self.outcome.failure.get_or_insert(Failure { symptom, description });
        }
    }
}
