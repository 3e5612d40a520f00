//! Swaps programs with one atomic update per interface, and rolls back every update if one fails.

use std::sync::Arc;

use sluice_plan::{Hook, NodePlan, PolicyRef};
use sluice_problem::Problem;

use super::Attachments;
use crate::bpf;
use crate::datapath::interfaces::interface_exists;
use crate::datapath::loaded_program::LoadedProgram;
use crate::datapath::programs::Programs;
use crate::error::{Error, Mismatch, Result};
use crate::foreign_program;
use crate::link::{Link, Target};
use crate::marks::selection_marks;
use crate::outcome::{Attachment, InterfaceOutcome};
use crate::select::{AttachPoint, LocalInterface, Selection};

/// A failed change of attach mode, with the filters that requested it and the interface's MTU at the time.
pub(super) struct RejectedMode {
    filters: Vec<PolicyRef>,
    mtu: u32,
    problem: Problem,
}

/// A swap in progress.
struct Swap<'a> {
    plan: &'a NodePlan,
    /// The programs that the links may have run before the swap.
    programs: &'a Programs,
    undo: Vec<Undo>,
}

/// The program that a link ran before a change.
struct Previous {
    program: Arc<LoadedProgram>,
    has_root: bool,
}

impl Previous {
    fn target(&self) -> Target<'_> {
        Target { program: self.program.fd(), has_root: self.has_root }
    }
}

/// One step of a rollback.
enum Undo {
    /// Swaps the link back to its previous program, if that is known.
    Swap {
        point: AttachPoint,
        new: Arc<LoadedProgram>,
        previous: Option<Previous>,
    },
    Detach(AttachPoint),
    /// Reattaches the program that was detached for a mode change.
    Attach(Box<Selection>, Previous),
}

impl Attachments {
    /// Makes each selection run its program, and returns the outcomes in the same order.
    pub fn swap_all(
        &mut self,
        plan: &NodePlan,
        selections: &[(Selection, Arc<LoadedProgram>)],
        programs: &Programs,
    ) -> Result<Vec<InterfaceOutcome>> {
        self.forget_dead_links();
        let mut swap = Swap { plan, programs, undo: Vec::new() };
        let mut outcomes = Vec::new();
        for (selection, program) in selections {
            let result = self.swap_interface(&mut swap, selection, program);
            match result.map(|problem| self.outcome(selection, problem)) {
                Ok(outcome) if outcome.problem.is_none() => outcomes.push(outcome),
                // A pod's interface can disappear at any time. Failing to attach to a removed interface is
                // not an error.
                _ if !interface_exists(selection.interface.ifindex) => {
                    if let Some(link) = self.links.remove(&selection.attach_point()) {
                        link.forget();
                    }
                    outcomes.push(self.outcome(selection, None));
                }
                Ok(outcome) => outcomes.push(outcome),
                Err(error) => {
                    self.roll_back(swap.undo);
                    return Err(error);
                }
            }
        }
        Ok(outcomes)
    }

    /// Makes one interface run `program`.
    ///
    /// Returns the problem if the interface rejects the attach. A failed update of an existing link is an error.
    fn swap_interface(
        &mut self,
        swap: &mut Swap<'_>,
        selection: &Selection,
        program: &Arc<LoadedProgram>,
    ) -> Result<Option<Problem>> {
        let interface = &selection.interface;
        let point = selection.attach_point();
        if selection.variant.hook == Hook::Xdp
            && let Some(error) = xdp_obstacle(interface)
        {
            return Ok(Some(Problem::from(&error)));
        }
        // Attach the mark program before the filter marks its first packet.
        if selection_marks(swap.plan, selection)?
            && let Err(error) = self.marks.ensure(&interface.name, interface.ifindex)
        {
            return Ok(Some(Problem::from(&error)));
        }
        if self.links.get(&point).is_some_and(|link| !link.satisfies(selection.attach)) {
            return self.change_mode(swap, selection, program);
        }
        self.rejected_modes.remove(&point);

        if self.links.contains_key(&point) {
            let move_error = self.move_to_front(swap, selection, program).err();
            self.swap_link(swap, selection, program)?;
            return Ok(move_error.as_ref().map(Problem::from));
        }
        if self.must_wait(selection) {
            return Ok(Some(Problem::from(&Error::AwaitsTurn { interface: interface.name.clone() })));
        }
        if let Err(error) = self.attach(selection, target(selection, program)) {
            return Ok(Some(Problem::from(&error)));
        }
        swap.undo.push(Undo::Detach(point));
        Ok(None)
    }

    /// Moves a displaced tc link to the front of its chain, where it then runs `program`.
    fn move_to_front(
        &mut self,
        swap: &mut Swap<'_>,
        selection: &Selection,
        program: &Arc<LoadedProgram>,
    ) -> Result<()> {
        let point = selection.attach_point();
        let Some(link) = self.links.get(&point).filter(|link| self.is_displaced(link)) else { return Ok(()) };
        // The link was displaced after staging, so no second copy is loaded. The next drift check repairs it.
        if link.program_id()? == program.id() {
            return Ok(());
        }

        let previous = self.previous(point, swap.programs);
        if let Some(link) = self.links.get_mut(&point) {
            link.move_to_front(program.fd(), &selection.interface.name, self.marks.link_before(point))?;
            swap.undo.push(Undo::Swap { point, new: program.clone(), previous });
        }
        Ok(())
    }

    /// Makes an existing link run `program`, and checks that it does.
    fn swap_link(
        &mut self,
        swap: &mut Swap<'_>,
        selection: &Selection,
        program: &Arc<LoadedProgram>,
    ) -> Result<()> {
        let point = selection.attach_point();
        let new = target(selection, program);
        let previous = self.previous(point, swap.programs);
        let Some(link) = self.links.get_mut(&point) else { return Ok(()) };
        if link.program_id()? != program.id() || link.attached_root().is_some() != new.has_root {
            link.replace(new, previous.as_ref().map(|previous| previous.program.fd()))?;
            swap.undo.push(Undo::Swap { point, new: program.clone(), previous });
        }

        let running = link.program_id()?;
        if running != program.id() {
            let mismatch = Mismatch::OtherProgram { actual: running, expected: program.id() };
            return Err(Error::ReadBackMismatch { interface: selection.interface.name.clone(), mismatch });
        }
        link.ensure_pinned()
    }

    fn attach(&mut self, selection: &Selection, target: Target<'_>) -> Result<()> {
        let mark_link = self.marks.link_before(selection.attach_point());
        let link = Link::attach(&self.root.join("links"), target, selection, mark_link).map_err(|error| {
            foreign_program::identify_owner(error, &self.root, selection.interface.ifindex)
        })?;
        self.links.insert(selection.attach_point(), link);
        Ok(())
    }

    /// Switches between native and generic mode. If the new mode is rejected, it restores the old one and returns the problem.
    ///
    /// The kernel does not allow both modes at once, so this is the only change during which packets pass
    /// unfiltered. A rejected mode is not retried until the filters or the MTU change.
    fn change_mode(
        &mut self,
        swap: &mut Swap<'_>,
        selection: &Selection,
        program: &Arc<LoadedProgram>,
    ) -> Result<Option<Problem>> {
        let interface = &selection.interface;
        let point = selection.attach_point();
        let parts = &swap.plan.filters.parts;
        let filters: Vec<PolicyRef> =
            selection.filters.iter().map(|position| parts[*position].policy.clone()).collect();
        if let Some(rejected) = self.rejected_modes.get(&point)
            && rejected.filters == filters
            && rejected.mtu == interface.mtu
        {
            return Ok(Some(rejected.problem.clone()));
        }
        // While an upper interface has a program, a detached program could not be reattached in either mode.
        if bpf::is_below_program(program.fd(), interface.ifindex) {
            return Ok(Some(Problem::from(&Error::BelowProgram { interface: interface.name.clone() })));
        }
        if self.must_wait(selection) {
            return Ok(Some(Problem::from(&Error::AwaitsTurn { interface: interface.name.clone() })));
        }

        let previous = self.previous(point, swap.programs);
        let Some(link) = self.links.remove(&point) else { return Ok(None) };
        let in_old_mode = Selection { attach: link.mode().into(), ..selection.clone() };
        let reattach = previous.map(|previous| Undo::Attach(Box::new(in_old_mode), previous));
        link.detach()?;

        if let Err(error) = self.attach(selection, target(selection, program)) {
            if let Some(reattach) = reattach {
                self.undo_step(reattach)?;
            }
            let problem = Problem::from(&error);
            let rejected = RejectedMode { filters, mtu: interface.mtu, problem: problem.clone() };
            self.rejected_modes.insert(point, rejected);
            return Ok(Some(problem));
        }
        swap.undo.extend(reattach);
        swap.undo.push(Undo::Detach(point));
        Ok(None)
    }

    fn outcome(&self, selection: &Selection, problem: Option<Problem>) -> InterfaceOutcome {
        let link = self.links.get(&selection.attach_point());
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
            Undo::Swap { point, new, previous } => match (self.links.get_mut(&point), previous) {
                (Some(link), Some(previous)) => link.replace(previous.target(), Some(new.fd())),
                _ => Ok(()),
            },
            Undo::Detach(point) => self.links.remove(&point).map_or(Ok(()), Link::detach),
            Undo::Attach(selection, previous) => self.attach(&selection, previous.target()),
        }
    }

    fn forget_dead_links(&mut self) {
        for (_, link) in self.links.extract_if(.., |_, link| link.is_dead()) {
            link.forget();
        }
        self.rejected_modes.retain(|point, _| self.links.contains_key(point));
    }

    /// Returns the program that runs at this attach point, or `None` unless it is one of `programs`.
    fn previous(&self, point: AttachPoint, programs: &Programs) -> Option<Previous> {
        let link = self.links.get(&point)?;
        let program = programs.with_id(link.program_id().ok()?)?.clone();
        Some(Previous { program, has_root: link.attached_root().is_some() })
    }
}

/// Returns the reason why the interface must not get an XDP program.
fn xdp_obstacle(interface: &LocalInterface) -> Option<Error> {
    // The kernel would attach an XDP program, which would then misread IP addresses as EtherTypes.
    if interface.without_ethernet {
        return Some(Error::NoEthernet { interface: interface.name.clone() });
    }
    // NIC offloads affect only XDP. The network stack compensates for them before the tc hooks.
    let rejection = interface.rejection.as_ref()?;
    Some(Error::InterfaceRefused { interface: interface.name.clone(), problem: rejection.clone() })
}

fn target<'a>(selection: &Selection, program: &'a LoadedProgram) -> Target<'a> {
    Target { program: program.fd(), has_root: selection.has_root() }
}
