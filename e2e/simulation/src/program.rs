//! Models the load balancer stage of the eBPF program. A test of `sluice-datapath` compares it with the real one.

mod records;

use std::cell::OnceCell;
use std::sync::Arc;

use sluice_abi::{NO_BACKEND, signal};
use sluice_balance::forwarding::{Detours, SlotTable, ports};
use sluice_plan::{BalancerPart, NodePlan};

use crate::network::{Flag, HostId, Segment, Time, address, host_at};
pub use records::Records;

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
    detours: Option<Detours>,
    /// Most nodes get no packet between two changes.
    table: OnceCell<SlotTable>,
    pub(crate) records: Records,
    pub(crate) proxies: u16,
    pub(crate) records_all_slots: bool,
}

impl Program {
    pub fn new(host: HostId, records: Records) -> Program {
        let (plan, table) = Default::default();
        Program { host, plan, detours: None, table, records, proxies: 0, records_all_slots: false }
    }

    /// The plan has one load balancer with one port.
    pub fn set_plan(&mut self, plan: Arc<NodePlan>) {
        (self.plan, self.table) = (plan, OnceCell::new());
    }

    pub fn set_detours(&mut self, detours: Option<Detours>) {
        (self.detours, self.table) = (detours, OnceCell::new());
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
        has_socket: bool,
        now: Time,
    ) -> Action {
        self.records.claim = None;
        match tunnel {
            None => self.balance(segment, None, has_socket, now),
            Some((sender, signal::RETURNED)) if self.has_backend(sender) => {
                self.balance(segment, Some(sender), has_socket, now)
            }
            Some((_, signal)) if signal == signal::RETURNED || !self.has_backend(self.host) => Action::Drop,
            Some((sender, signal::ASK)) if !self.records.look_up(segment, None, now) && !has_socket => {
                Action::Send(sender, signal::RETURNED)
            }
            Some(_) => self.deliver(segment, now),
        }
    }

    fn balance(
        &mut self,
        segment: &Segment,
        mut sender: Option<HostId>,
        has_socket: bool,
        now: Time,
    ) -> Action {
        let plan = self.plan.clone();
        let Some(part) = plan.balancers.parts.first() else { return Action::Drop };
        let table = self.table.get_or_init(|| {
            let own = self.has_backend(self.host).then(|| address(self.host));
            SlotTable::new(
                &ports(part, 0, 0)[0],
                plan.balancers.tables.ring.as_chunks().0,
                self.detours.as_ref(),
                own,
            )
        });
        let slot = table.slots[segment.flow().slot(table.slots.len() as u32) as usize];
        let host = |number: u16| {
            part.targets.get(usize::from(number)).map_or(self.host, |target| host_at(target.backend))
        };
        if slot as u16 == NO_BACKEND {
            return Action::Drop;
        }
        let (mut receiver, mut older) = (host(slot as u16), table.previous[slot as usize >> 16]);
        while older as u16 != NO_BACKEND {
            let is_local = receiver == self.host;
            if sender.is_some() {
                sender.take_if(|sender| *sender == receiver);
            } else if !is_local && part.settings.agents.contains(&address(receiver)) {
                return Action::Send(receiver, signal::ASK);
            } else if self.records.look_up(segment, (!is_local).then_some(receiver), now)
                || (is_local && has_socket)
            {
                break;
            }
            (receiver, older) = (host(older as u16), older >> 16);
        }
        if receiver == self.host { self.deliver(segment, now) } else { Action::Send(receiver, signal::NONE) }
    }

    fn deliver(&mut self, segment: &Segment, now: Time) -> Action {
        if segment.flag == Flag::Fin {
            self.records.close(segment);
        } else if self.records_all_slots {
            self.records.look_up(segment, None, now);
        }
        Action::Deliver
    }
}
