//! Models the load balancer stage of the eBPF program. A test of `sluice-datapath` compares it with the real one.

mod flows;
mod records;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use sluice_abi::search::{self, Header};
use sluice_abi::{NO_BACKEND, signal};
use sluice_balance::checks::to_abi;
use sluice_balance::forwarding::{Detours, SlotTable, ports};
use sluice_plan::{BalancerPart, NodePlan};

use crate::network::{Flag, HostId, Segment, Time, address, host_at};
pub use flows::Flows;
pub use records::Records;

/// The budget for searches is so small that the simulated ACK flood exhausts it. Both times are in microseconds.
const ASK_COST: u64 = 1_000;
const BUDGET: u64 = 500 * ASK_COST;
/// A search is incomplete for this long after a change.
const CHANGE_TIME: Time = 134;

/// The result of a segment's socket lookup on this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Socket {
    None,
    Listening,
    Connected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The packet goes on to this node's stack.
    Deliver,
    /// The packet goes through the tunnel to this host, with this [`signal`].
    Send(HostId, u32),
    Drop,
}

pub struct Program {
    host: HostId,
    plan: Arc<NodePlan>,
    pub(crate) detours: Option<Detours>,
    /// For TCP and UDP. Most nodes get no packet between two changes.
    tables: [OnceCell<Rc<SlotTable>>; 2],
    records: Records,
    pub flows: Flows,
    pub(crate) proxies: u16,
    /// The time of the first search that found nothing with the current table.
    unclaimed_at: Option<Time>,
    /// The positions of the marks that searches have set with the current table.
    marks: BTreeSet<u32>,
    /// The time at which the budget for searches is full again, in microseconds.
    budget_full_at: u64,
}

impl Program {
    pub fn new(host: HostId, records: Records, flows: Flows) -> Program {
        let (plan, tables) = Default::default();
        Program {
            host,
            plan,
            detours: None,
            tables,
            records,
            flows,
            proxies: 0,
            unclaimed_at: None,
            marks: BTreeSet::new(),
            budget_full_at: 0,
        }
    }

    /// The plan has one load balancer with a TCP port, and may have a UDP port after it.
    pub fn set_plan(&mut self, plan: Arc<NodePlan>) {
        self.plan = plan;
        self.replace_image();
    }

    pub fn set_detours(&mut self, detours: Option<Detours>) {
        self.detours = detours;
        self.replace_image();
    }

    fn replace_image(&mut self) {
        self.tables = Default::default();
        self.unclaimed_at = None;
        self.marks.clear();
    }

    pub(crate) fn part(&self) -> Option<&BalancerPart> {
        self.plan.balancers.parts.first()
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.detours.is_none() && self.part().is_some_and(|part| part.settings.drains.is_empty())
    }

    pub(crate) fn has_backend(&self, host: HostId) -> bool {
        self.part().is_some_and(|part| part.targets.iter().any(|target| target.backend == address(host)))
    }

    /// `tunnel` has the sender and the signal of a packet from another node.
    pub fn receive(
        &mut self,
        segment: &Segment,
        tunnel: Option<(HostId, u32)>,
        socket: Socket,
        now: Time,
    ) -> Action {
        self.flows.claim = None;
        let is_served =
            self.part().is_some_and(|part| part.settings.is_service) || self.has_backend(self.host);
        let action = match tunnel {
            None => self.balance(segment, None, socket, now),
            Some((sender, signal::RETURNED)) if self.has_backend(sender) => {
                self.balance(segment, Some(sender), socket, now)
            }
            Some((_, signal)) if signal == signal::RETURNED || !is_served => Action::Drop,
            Some((sender, signal))
                if signal::without_flag(signal) == signal::ASK && !self.has_flow(segment, socket, now) =>
            {
                Action::Send(sender, signal::RETURNED)
            }
            Some((sender, signal))
                if signal::without_flag(signal) == signal::ASK_CLIENT
                    && segment.flag == Flag::Syn
                    && !self.flows.knows_client(segment, now) =>
            {
                Action::Send(sender, signal::RETURNED)
            }
            Some((_, signal)) => Action::Send(self.host, signal),
        };
        match action {
            Action::Send(host, signal) if host == self.host => self.deliver(segment, signal, now),
            action => action,
        }
    }

    fn balance(
        &mut self,
        segment: &Segment,
        mut sender: Option<HostId>,
        socket: Socket,
        now: Time,
    ) -> Action {
        let (plan, own) = (self.plan.clone(), self.host);
        let Some(part) = plan.balancers.parts.first() else { return Action::Drop };
        let port = u32::from(segment.flag == Flag::Datagram);
        let (table, targets) =
            (self.table(part, port as usize), || part.targets.iter().filter(|target| target.vip == port));
        let flow = if part.settings.has_client_affinity {
            segment.flow().with_client_affinity()
        } else {
            segment.flow()
        };
        let slot = table.slots[flow.slot(table.slots.len() as u32) as usize];
        let host = |number: u16| {
            (number != NO_BACKEND)
                .then(|| targets().nth(number.into()).map_or(own, |target| host_at(target.backend)))
        };
        let list = table.previous[slot.position() as usize];
        let Some(last) = host(list as u16) else {
            return host(slot.first()).map_or(Action::Drop, |owner| Action::Send(owner, signal::NONE));
        };
        let listed = (0..4).filter_map(|place| host((list >> (16 * place)) as u16));
        for backend in
            listed.filter(|one| segment.flag == Flag::Syn && !part.settings.agents.contains(&address(*one)))
        {
            self.records.forget(segment, backend);
        }
        let source = segment.client.to_ipv6_mapped().to_bits() as u64;
        let has_same_image = !self.marks.insert(search::mark_position(source, segment.port.into()));
        let holders = &table.holders;
        let this_node = holders.first().map_or(NO_BACKEND, |header| Header(*header).own());
        let mut numbers =
            [slot.first(), (list >> 16) as u16, (list >> 32) as u16, (list >> 48) as u16, this_node];
        let seeks_client = part.follows_clients() && segment.flag == Flag::Syn;
        if seeks_client || table.asks_earlier_first {
            numbers[..search::NAMED].reverse();
        }
        let named = numbers.map(host);
        let first_flag = if slot.has_substitute() { signal::STRAY } else { 0 };
        for number in numbers {
            let Some(receiver) = host(number) else { continue };
            let flag = if number == slot.first() { first_flag } else { signal::STRAY };
            if sender == Some(receiver) {
                sender = None;
            } else if sender.is_some() && has_same_image {
                continue;
            } else if seeks_client {
                let may_know = receiver != own || self.flows.knows_client(segment, now);
                if table.keeping_clients.contains(&number) && may_know {
                    return Action::Send(receiver, signal::ASK_CLIENT | flag);
                }
            } else if receiver == own {
                if self.has_flow(segment, socket, now) {
                    return Action::Send(own, flag);
                }
            } else if part.settings.agents.contains(&address(receiver)) {
                return Action::Send(receiver, signal::ASK | flag);
            } else if segment.flag != Flag::Datagram && self.records.look_up(segment, receiver, now) {
                return Action::Send(receiver, signal::NONE);
            } else if segment.flag == Flag::Syn {
                return Action::Drop;
            }
        }
        let sender = sender.filter(|_| has_same_image);
        let span = holders.first().map_or(0, |header| Header(*header).span() as usize);
        let entries = holders.iter().skip(if seeks_client { span + 2 } else { 1 }).take(span);
        let others = || entries.clone().filter_map(|entry| host(*entry as u16));
        let is_next = |other: &HostId| {
            !named.contains(&Some(*other)) && sender.is_none_or(|sender| rank(sender) < rank(*other))
        };
        let is_complete = match others().find(is_next) {
            Some(next) if sender.is_some() || self.take_budget(others().count(), now) => {
                let question = if seeks_client { signal::ASK_CLIENT } else { signal::ASK };
                return Action::Send(next, question | signal::STRAY);
            }
            Some(_) => false,
            None if holders.is_empty() => !table.is_incomplete,
            None => now > *self.unclaimed_at.get_or_insert(now) + CHANGE_TIME && !table.is_incomplete,
        };
        if seeks_client {
            return host(slot.first())
                .map_or(Action::Drop, |first| Action::Send(first, signal::ASK | first_flag));
        }
        if let (Flag::Datagram, Some(first)) = (segment.flag, host(slot.first())) {
            let signal = if slot.has_substitute() { signal::QUIET | signal::STRAY } else { signal::NONE };
            return Action::Send(first, signal);
        }
        Action::Send(last, if is_complete { signal::NONE } else { signal::QUIET })
    }

    fn table(&self, part: &BalancerPart, port: usize) -> Rc<SlotTable> {
        Rc::clone(self.tables[port].get_or_init(|| {
            let (rings, balanced) = (self.plan.balancers.tables.ring.as_chunks().0, &ports(part, 0, 0)[port]);
            let own = balanced
                .targets
                .iter()
                .map(|(target, _)| target.backend)
                .find(|backend| *backend == address(self.host));
            let size = rings.len() / part.vips.len();
            SlotTable::new(balanced, &rings[port * size..][..size], self.detours.as_ref(), own).into()
        }))
    }

    fn has_flow(&mut self, segment: &Segment, socket: Socket, now: Time) -> bool {
        let follows_client = self.follows_clients() && segment.flag == Flag::Datagram;
        segment.flag == Flag::Syn
            || self.flows.claims(segment, now)
            || socket == Socket::Connected
            || (follows_client && self.flows.knows_client(segment, now))
    }

    fn follows_clients(&self) -> bool {
        self.part().is_some_and(BalancerPart::follows_clients)
    }

    fn take_budget(&mut self, asks: usize, now: Time) -> bool {
        let full_at = self.budget_full_at.max(now * 1_000) + asks as u64 * ASK_COST;
        (full_at <= now * 1_000 + BUDGET).then(|| self.budget_full_at = full_at).is_some()
    }

    fn deliver(&mut self, segment: &Segment, signal: u32, now: Time) -> Action {
        if signal == signal::QUIET {
            self.flows.claim = Some(0);
        }
        if signal & signal::STRAY != 0 {
            self.flows.note_stray(segment, now);
        }
        if self.follows_clients() && matches!(segment.flag, Flag::Syn | Flag::Datagram) {
            self.flows.note_client(segment, now);
        }
        Action::Deliver
    }
}

/// Returns the host's place in the order of a search.
fn rank(host: HostId) -> u64 {
    let bits = u128::from_le_bytes(to_abi(address(host)));
    search::entry([bits as u64, (bits >> 64) as u64], 0)
}
