//! Swaps programs with one atomic link update per interface, and rolls back every update if one fails.

use std::sync::Arc;

use sluice_plan::{Hook, NodePlan, PolicyRef};

use super::drift::is_there;
use super::loaded_program::LoadedProgram;
use super::{Datapath, Staged};
use crate::bpf;
use crate::error::Mismatch;
use crate::error::{Error, Problem, Result};
use crate::foreign_program;
use crate::link::Link;
use crate::marks::marks;
use crate::outcome::{Attachment, InterfaceOutcome};
use crate::select::{AttachPoint, Selection};

/// A failed change of attach mode, with the filters that requested it and the interface's MTU at the time.
pub(super) struct RejectedMode {
    filters: Vec<PolicyRef>,
    mtu: u32,
    problem: Problem,
}

/// One step of a rollback.
enum Undo {
    /// Swaps the link back to its previous program.
    Swap(AttachPoint, Arc<LoadedProgram>, Option<Arc<LoadedProgram>>),
    Detach(AttachPoint),
    /// Reattaches the program that was detached for a mode change.
    Attach(Box<Selection>, Arc<LoadedProgram>),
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
        // The kernel would attach the program, which would then misread IP addresses as EtherTypes.
        if interface.without_ethernet {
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
        if marks(plan, selection)?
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
            Some(link) => {
                self.swap_link(&interface.name, link, member, undo)?;
                not_moved
            }
            None => {
                let attached = self.attach(selection, member);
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
        let old = self.member_by_id(running);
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
        &self,
        interface: &str,
        link: &Link,
        member: &Arc<LoadedProgram>,
        undo: &mut Vec<Undo>,
    ) -> Result<()> {
        let running = link.program_id()?;
        if running != member.program.id() {
            let old = self.member_by_id(running);
            link.replace(member.program.fd(), old.as_ref().map(|old| old.program.fd()))?;
            undo.push(Undo::Swap(link.place(), member.clone(), old));
        }
        let (found, expected) = (link.program_id()?, member.program.id());
        if found != expected {
            let (interface, mismatch) = (interface.to_owned(), Mismatch::OtherProgram { found, expected });
            return Err(Error::ReadBackMismatch { interface, mismatch });
        }
        link.ensure_pinned()
    }

    fn attach(&mut self, selection: &Selection, member: &LoadedProgram) -> Result<()> {
        let (name, ifindex) = (&selection.interface.name, selection.interface.ifindex);
        let dir = self.root.join("links");
        let (hook, mark_link) = (selection.variant.hook, self.marks.link_before(selection.place()));
        let link = Link::attach(&dir, member.program.fd(), name, ifindex, hook, selection.attach, mark_link)
            .map_err(|error| foreign_program::name(error, &self.root, ifindex))?;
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
        let Some(link) = self.links.remove(&selection.place()) else {
            return Ok(self.outcome(selection, None));
        };
        let before = Selection { attach: link.mode().into(), ..selection.clone() };
        let running = self.member_by_id(link.program_id()?);
        let back = running.map(|running| Undo::Attach(Box::new(before), running));
        link.detach()?;
        let Err(error) = self.attach(selection, member) else {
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
            let program_id = link.program_id().ok()?;
            Some(Attachment { program_id, mode: link.mode(), fallback: link.fallback(selection.attach) })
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
            Undo::Swap(place, new, Some(old)) => match self.links.get(&place) {
                Some(link) => link.replace(old.program.fd(), Some(new.program.fd())),
                None => Ok(()),
            },
            Undo::Swap(_, _, None) => Ok(()),
            Undo::Detach(place) => self.links.remove(&place).map_or(Ok(()), Link::detach),
            Undo::Attach(selection, member) => self.attach(&selection, &member),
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

    fn member_by_id(&self, id: u32) -> Option<Arc<LoadedProgram>> {
        self.programs.iter().find(|member| member.program.id() == id).cloned()
    }
}
