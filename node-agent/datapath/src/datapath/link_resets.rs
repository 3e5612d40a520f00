//! Postpones the changes that can reset a link until the node has its turn.
//!
//! Only the changes of a new plan wait, because a plan reaches all nodes at once. A boot, a new NIC or a repair concerns one node.

use std::collections::BTreeSet;

use sluice_plan::{AttachMode, Hook};

use super::Datapath;
use crate::attached::attached;
use crate::bpf::LinkMode;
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
    pub has_turn: bool,
    /// The plan that is being committed differs from the active one.
    pub is_new_plan: bool,
    /// The interfaces whose change is postponed.
    pub waiting: BTreeSet<u32>,
    /// Those of them that wait to be detached. Their roots have an empty slot.
    pub idle: BTreeSet<AttachPoint>,
}

impl LinkResets {
    fn postpones(&self, interface: &LocalInterface) -> bool {
        let resets = match self.setting {
            TakeTurns::Auto => interface.resets_link,
            TakeTurns::Always => !interface.is_of_pod,
            TakeTurns::Never => false,
        };
        resets && !self.has_turn && (self.is_new_plan || self.waiting.contains(&interface.ifindex))
    }
}

impl Datapath {
    pub fn set_take_turns(&mut self, setting: TakeTurns) {
        self.resets.setting = setting;
    }

    /// While the node has its turn, applying a plan also makes the postponed changes.
    pub fn set_has_turn(&mut self, has_turn: bool) {
        self.resets.has_turn = has_turn;
    }

    /// Returns the indexes of the interfaces that wait for the node's turn.
    pub fn waiting_interfaces(&self) -> &BTreeSet<u32> {
        &self.resets.waiting
    }

    /// Whether the selection needs a first native program or another mode, and that must wait.
    pub(super) fn must_wait(&self, selection: &Selection) -> bool {
        let changes_driver = || match self.links.get(&selection.place()) {
            Some(link) => !link.satisfies(selection.attach),
            // Beside another tool's program, the kernel rejects the attach without asking the driver.
            None => {
                selection.attach != AttachMode::Generic
                    && !matches!(attached(selection.interface.ifindex), Ok(Some(_)))
            }
        };
        selection.variant.hook == Hook::Xdp && self.resets.postpones(&selection.interface) && changes_driver()
    }

    /// Stops filtering wherever the plan selects nothing. Adds an outcome for each link that stays attached until the node's turn.
    pub(super) fn retire_links(
        &mut self,
        keep: &BTreeSet<AttachPoint>,
        outcomes: &mut Vec<InterfaceOutcome>,
    ) -> Result<()> {
        let attaching: BTreeSet<u32> =
            outcomes.iter().filter(|outcome| outcome.is_waiting()).map(|outcome| outcome.ifindex).collect();
        self.resets.waiting.extend(&attaching);
        self.resets.idle.clear();
        let unused: Vec<AttachPoint> =
            self.links.keys().copied().filter(|place| !keep.contains(place)).collect();
        for place in unused {
            let interface = self.interfaces.iter().find(|interface| interface.ifindex == place.0);
            let Some(link) = self.links.get_mut(&place) else { continue };
            // A filter that moves from a bridge to its port, or to another hook, keeps running until its successor does.
            let has_successor = interface.is_some_and(|own| {
                own.related.iter().chain([&own.ifindex]).any(|index| attaching.contains(index))
            });
            if !has_successor {
                if link.mode() != LinkMode::Native || !interface.is_some_and(|own| self.resets.postpones(own))
                {
                    self.links.remove(&place).map(|link| link.detach()).transpose()?;
                    continue;
                }
                link.pass_everything()?;
                self.resets.idle.insert(place);
            }
            let attachment =
                Some(Attachment { program_id: link.attached_id()?, mode: link.mode(), fallback: None });
            outcomes.push(InterfaceOutcome {
                name: self.name_of(place.0),
                ifindex: place.0,
                attachment,
                problem: None,
            });
        }
        self.resets.waiting = self.resets.idle.iter().map(|place| place.0).chain(attaching).collect();
        Ok(())
    }
}
