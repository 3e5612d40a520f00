//! Swaps programs with one atomic update per interface, and rolls back every update if one fails.

use std::sync::Arc;

use sluice_plan::{Hook, NodePlan, PolicyRef};

use super::drift::is_there;
use super::loaded_program::LoadedProgram;
use super::{Datapath, Staged};
use crate::bpf;
use crate::error::Mismatch;
use crate::error::{Error, Problem, Result};
use crate::foreign_program;
use crate::link::{Link, Target};
use crate::marks::selection_marks;
use crate::outcome::{Attachment, InterfaceOutcome};
use crate::select::{AttachPoint, Selection};

/// A failed change of attach mode, with the filters that requested it and the interface's MTU at the time.
pub(super) struct RejectedMode {
    filters: Vec<PolicyRef>,
    mtu: u32,
    problem: Problem,
}

/// The program that a link ran before a change.
struct Previous {
    member: Arc<LoadedProgram>,
    has_root: bool,
}

impl Previous {
    fn target(&self) -> Target<'_> {
        Target { program: self.member.program.fd(), has_root: self.has_root }
    }
}

/// One step of a rollback.
enum Undo {
    /// Swaps the link back to its previous program.
    Swap(AttachPoint, Arc<LoadedProgram>, Option<Previous>),
    Detach(AttachPoint),
    /// Reattaches the program that was detached for a mode change.
    Attach(Box<Selection>, Previous),
}

impl Datapath {
    pub(super) fn swap_all(&mut self, staged: &Staged) -> Result<Vec<InterfaceOutcome>> {
        self.forget_dead_links();
        let mut undo = Vec::new();
        let mut outcomes = Vec::new();
        for (selection, member) in &staged.selections {
            match self.swap_one(&staged.plan, selection, member, &mut undo) {
                Ok(outcome) if outcome.problem.is_none() => outcomes.push(outcome),
                // A pod's interface can disappear at any time. Failing to attach to a removed interface is
                // not an error.
                _ if !is_there(selection.interface.ifindex) => {
                    if let Some(link) = self.links.remove(&selection.place()) {
                        link.forget();
                    }
                    outcomes.push(self.outcome(selection, None));
                }
                Ok(outcome) => outcomes.push(outcome),
                Err(error) => {
                    self.roll_back(undo);
                    return Err(error);
                }
            }
        }
        Ok(outcomes)
    }

    /// A rejected attach is reported in the outcome. A failed update of an existing link is an error.
    fn swap_one(
        &mut self,
        plan: &NodePlan,
        selection: &Selection,
        member: &Arc<LoadedProgram>,
        undo: &mut Vec<Undo>,
    ) -> Result<InterfaceOutcome> {
        let interface = &selection.interface;
        // The kernel would attach an XDP program, which would then misread IP addresses as EtherTypes.
        if interface.without_ethernet && selection.variant.hook == Hook::Xdp {
            let error = Error::NoEthernet { interface: interface.name.clone() };
            return Ok(self.outcome(selection, Some(Problem::from(&error))));
        }
        // NIC offloads affect only XDP. The network stack compensates for them before the tc hooks.
        if let Some(rejection) = &interface.rejection
            && selection.variant.hook == Hook::Xdp
        {
            let error = Error::InterfaceRefused {
                interface: interface.name.clone(),
                reason: rejection.reason.clone(),
                detail: rejection.detail.clone(),
            };
            return Ok(self.outcome(selection, Some(Problem::from(&error))));
        }
        // Attach the mark program before the filter marks its first packet.
        if selection_marks(plan, selection)?
            && let Err(error) = self.marks.ensure(&interface.name, interface.ifindex)
        {
            return Ok(self.outcome(selection, Some(Problem::from(&error))));
        }
        if self.links.get(&selection.place()).is_some_and(|link| !link.satisfies(selection.attach)) {
            return self.change_mode(plan, selection, member, undo);
        }
        self.rejected_modes.remove(&selection.place());
        let not_moved = self.move_to_front(selection, member, undo).err();
        let problem = match self.links.get(&selection.place()) {
            Some(_) => {
                self.swap_link(selection, member, undo)?;
                not_moved
            }
            None if self.must_wait(selection) => {
                Some(Error::AwaitsTurn { interface: interface.name.clone() })
            }
            None => {
                let attached = self.attach(selection, target(selection, member));
                undo.extend(attached.is_ok().then(|| Undo::Detach(selection.place())));
                attached.err()
            }
        };
        Ok(self.outcome(selection, problem.as_ref().map(Problem::from)))
    }

    /// Moves a displaced tc link to the front of its chain, where it then runs `member`.
    fn move_to_front(
        &mut self,
        selection: &Selection,
        member: &Arc<LoadedProgram>,
        undo: &mut Vec<Undo>,
    ) -> Result<()> {
        let place = selection.place();
        let Some(link) = self.links.get(&place).filter(|link| self.is_displaced(link)) else { return Ok(()) };
        let running = link.program_id()?;
        // The link was displaced after staging, so no second copy is loaded. The next drift check repairs it.
        if running == member.program.id() {
            return Ok(());
        }
        let old = self.previous(place);
        if let Some(link) = self.links.get_mut(&place) {
            link.move_to_front(
                member.program.fd(),
                &selection.interface.name,
                self.marks.link_before(place),
            )?;
            undo.push(Undo::Swap(place, member.clone(), old));
        }
        Ok(())
    }

    fn swap_link(
        &mut self,
        selection: &Selection,
        member: &Arc<LoadedProgram>,
        undo: &mut Vec<Undo>,
    ) -> Result<()> {
        let (new, old) = (target(selection, member), self.previous(selection.place()));
        let Some(link) = self.links.get_mut(&selection.place()) else { return Ok(()) };
        if link.program_id()? != member.program.id() || link.attached_root().is_some() != new.has_root {
            link.replace(new, old.as_ref().map(|old| old.member.program.fd()))?;
            undo.push(Undo::Swap(link.place(), member.clone(), old));
        }
        let (found, expected) = (link.program_id()?, member.program.id());
        if found != expected {
            let (interface, mismatch) =
                (selection.interface.name.clone(), Mismatch::OtherProgram { found, expected });
            return Err(Error::ReadBackMismatch { interface, mismatch });
        }
        link.ensure_pinned()
    }

    fn attach(&mut self, selection: &Selection, target: Target<'_>) -> Result<()> {
        let link = Link::attach(
            &self.root.join("links"),
            target,
            selection,
            self.marks.link_before(selection.place()),
        )
        .map_err(|error| foreign_program::identify_owner(error, &self.root, selection.interface.ifindex))?;
        self.links.insert(selection.place(), link);
        Ok(())
    }

    /// Switches between native and generic mode, and restores the old mode if the new one is rejected.
    ///
    /// The kernel does not allow both modes at once, so this is the only change during which packets pass
    /// unfiltered. A rejected mode is not retried until the filters or the MTU change.
    fn change_mode(
        &mut self,
        plan: &NodePlan,
        selection: &Selection,
        member: &Arc<LoadedProgram>,
        undo: &mut Vec<Undo>,
    ) -> Result<InterfaceOutcome> {
        let filters = selection.filters.iter().map(|position| plan.filters.parts[*position].policy.clone());
        let (filters, mtu): (Vec<_>, _) = (filters.collect(), selection.interface.mtu);
        if let Some(rejected) = self.rejected_modes.get(&selection.place())
            && (&rejected.filters, rejected.mtu) == (&filters, mtu)
        {
            return Ok(self.outcome(selection, Some(rejected.problem.clone())));
        }
        // While an upper interface has a program, a detached program could not be reattached in either mode.
        if bpf::is_below_program(member.program.fd(), selection.interface.ifindex) {
            let error = Error::BelowProgram { interface: selection.interface.name.clone() };
            return Ok(self.outcome(selection, Some(Problem::from(&error))));
        }
        if self.must_wait(selection) {
            let error = Error::AwaitsTurn { interface: selection.interface.name.clone() };
            return Ok(self.outcome(selection, Some(Problem::from(&error))));
        }
        let running = self.previous(selection.place());
        let Some(link) = self.links.remove(&selection.place()) else {
            return Ok(self.outcome(selection, None));
        };
        let before = Selection { attach: link.mode().into(), ..selection.clone() };
        let back = running.map(|running| Undo::Attach(Box::new(before), running));
        link.detach()?;
        let Err(error) = self.attach(selection, target(selection, member)) else {
            undo.extend(back);
            undo.push(Undo::Detach(selection.place()));
            return Ok(self.outcome(selection, None));
        };
        if let Some(back) = back {
            self.undo_step(back)?;
        }
        let problem = Problem::from(&error);
        let rejected = RejectedMode { filters, mtu, problem: problem.clone() };
        self.rejected_modes.insert(selection.place(), rejected);
        Ok(self.outcome(selection, Some(problem)))
    }

    fn outcome(&self, selection: &Selection, problem: Option<Problem>) -> InterfaceOutcome {
        let link = self.links.get(&selection.place());
        let attachment = link.and_then(|link| {
            let program_id = link.attached_id().ok()?;
            Some(Attachment { program_id, mode: link.mode(), fallback: link.fallback(selection) })
        });
        InterfaceOutcome {
            name: selection.interface.name.clone(),
            ifindex: selection.interface.ifindex,
            attachment,
            problem,
        }
    }

    /// Undoes the steps in reverse order. A failed step is logged, and the next apply repairs it.
    fn roll_back(&mut self, undo: Vec<Undo>) {
        for step in undo.into_iter().rev() {
            if let Err(error) = self.undo_step(step) {
                tracing::error!(%error, "cannot roll an interface back to its previous program");
            }
        }
    }

    fn undo_step(&mut self, step: Undo) -> Result<()> {
        match step {
            Undo::Swap(place, new, Some(old)) => match self.links.get_mut(&place) {
                Some(link) => link.replace(old.target(), Some(new.program.fd())),
                None => Ok(()),
            },
            Undo::Swap(_, _, None) => Ok(()),
            Undo::Detach(place) => self.links.remove(&place).map_or(Ok(()), Link::detach),
            Undo::Attach(selection, previous) => self.attach(&selection, previous.target()),
        }
    }

    fn forget_dead_links(&mut self) {
        let dead: Vec<AttachPoint> =
            self.links.iter().filter(|(_, link)| link.is_dead()).map(|(place, _)| *place).collect();
        for link in dead.iter().filter_map(|place| self.links.remove(place)) {
            link.forget();
        }
        self.rejected_modes.retain(|place, _| self.links.contains_key(place));
    }

    /// Returns `None` unless a link runs one of the known programs there.
    fn previous(&self, place: AttachPoint) -> Option<Previous> {
        let link = self.links.get(&place)?;
        let id = link.program_id().ok()?;
        let member = self.programs.iter().find(|member| member.program.id() == id)?.clone();
        Some(Previous { member, has_root: link.attached_root().is_some() })
    }
}

fn target<'a>(selection: &Selection, member: &'a LoadedProgram) -> Target<'a> {
    Target { program: member.program.fd(), has_root: selection.has_root() }
}
