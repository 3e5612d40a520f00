//! Postpones the changes that can reset a link until the node has its turn.
//!
//! Only the changes of a new plan wait, because a plan reaches all nodes at once. A boot, a new NIC or a repair concerns one node.

use std::collections::BTreeSet;

use sluice_plan::{AttachMode, Hook};

use super::Attachments;
use crate::attached::attached;
use crate::bpf::LinkMode;
use crate::datapath::interfaces::name_of;
use crate::error::Result;
use crate::outcome::{Attachment, InterfaceOutcome};
use crate::select::{AttachPoint, LocalInterface, Selection};

/// The interfaces on which attaching and detaching wait for a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TakeTurns {
    /// Those with [`LocalInterface::resets_link`].
    #[default]
    Auto,
    Always,
    Never,
}

#[derive(Default)]
pub(super) struct LinkResets {
    setting: TakeTurns,
    has_turn: bool,
    /// The plan that is being committed differs from the active one.
    is_new_plan: bool,
    /// The interfaces whose change is postponed.
    waiting: BTreeSet<u32>,
    /// The links that wait to be detached. Their roots have an empty slot.
    idle: BTreeSet<AttachPoint>,
}

impl LinkResets {
    pub fn is_idle(&self, point: AttachPoint) -> bool {
        self.idle.contains(&point)
    }
    /// Whether a change of this interface must wait for the node's turn.
    fn postpones(&self, interface: &LocalInterface) -> bool {
        let may_reset = match self.setting {
            TakeTurns::Auto => interface.resets_link,
            TakeTurns::Always => !interface.is_of_pod,
            TakeTurns::Never => false,
        };
        may_reset && !self.has_turn && (self.is_new_plan || self.waiting.contains(&interface.ifindex))
    }
}

impl Attachments {
    pub fn set_take_turns(&mut self, setting: TakeTurns) {
        self.resets.setting = setting;
    }

    pub fn has_turn(&self) -> bool {
        self.resets.has_turn
    }
    pub fn set_has_turn(&mut self, has_turn: bool) {
        self.resets.has_turn = has_turn;
    }

    /// Notes whether the plan that is being committed differs from the active one.
    pub fn set_is_new_plan(&mut self, is_new_plan: bool) {
        self.resets.is_new_plan = is_new_plan;
    }
    pub fn waiting_interfaces(&self) -> &BTreeSet<u32> {
        &self.resets.waiting
    }

    /// Whether the selection must wait for the node's turn, because it needs a first native program or another mode.
    pub(super) fn must_wait(&self, selection: &Selection) -> bool {
        if selection.variant.hook != Hook::Xdp || !self.resets.postpones(&selection.interface) {
            return false;
        }
        match self.links.get(&selection.attach_point()) {
            Some(link) => !link.satisfies(selection.attach),
            None if selection.attach == AttachMode::Generic => false,
            // Beside another tool's program, the kernel rejects the attach without asking the driver.
            None => !matches!(attached(selection.interface.ifindex), Ok(Some(_))),
        }
    }

    /// Stops filtering wherever the plan selects nothing. Adds an outcome for each link that stays attached until the node's turn.
    pub fn retire_links(
        &mut self,
        selected: &BTreeSet<AttachPoint>,
        interfaces: &[LocalInterface],
        outcomes: &mut Vec<InterfaceOutcome>,
    ) -> Result<()> {
        let attaching: BTreeSet<u32> =
            outcomes.iter().filter(|outcome| outcome.is_waiting()).map(|outcome| outcome.ifindex).collect();
        self.resets.waiting.extend(&attaching);
        self.resets.idle.clear();

        let unused: Vec<AttachPoint> =
            self.links.keys().copied().filter(|point| !selected.contains(point)).collect();
        for point in unused {
            let (ifindex, _) = point;
            let interface = interfaces.iter().find(|interface| interface.ifindex == ifindex);
            // A filter that moves from a bridge to its port, or to another hook, keeps running until its successor does.
            let has_successor = interface.is_some_and(|interface| {
                attaching.contains(&ifindex)
                    || interface.related.iter().any(|related| attaching.contains(related))
            });
            if !has_successor {
                self.stop_filtering(point, interface)?;
            }

            if let Some(link) = self.links.get(&point) {
                let attachment =
                    Attachment { program_id: link.attached_id()?, mode: link.mode(), fallback: None };
                outcomes.push(InterfaceOutcome {
                    name: name_of(interfaces, ifindex),
                    ifindex,
                    attachment: Some(attachment),
                    problem: None,
                });
            }
        }

        let detaching = self.resets.idle.iter().map(|(ifindex, _)| *ifindex);
        self.resets.waiting = detaching.chain(attaching).collect();
        Ok(())
    }

    /// Detaches the link. If that must wait, the link passes every packet instead.
    fn stop_filtering(&mut self, point: AttachPoint, interface: Option<&LocalInterface>) -> Result<()> {
        let is_postponed = interface.is_some_and(|interface| self.resets.postpones(interface));
        if is_postponed
            && let Some(link) = self.links.get_mut(&point)
            && link.mode() == LinkMode::Native
        {
            link.pass_everything()?;
            self.resets.idle.insert(point);
        } else if let Some(link) = self.links.remove(&point) {
            link.detach()?;
        }
        Ok(())
    }
}
