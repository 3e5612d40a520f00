//! Tracks the interfaces on which the kernel has refused Sluice's XDP program, so that tc can run their filters.

use std::collections::BTreeSet;

use sluice_plan::Hook;
use sluice_problem::Reason;

use super::{Attachments, Links};
use crate::outcome::InterfaceOutcome;
use crate::select::{AttachPoint, Selection};

/// The reasons of an attach that another program or the driver has prevented.
const REFUSALS: [Reason; 5] =
    [Reason::ForeignProgram, Reason::AttachRefused, Reason::MtuTooLarge, Reason::LroOn, Reason::NoTxQueues];

/// Returns the interfaces on which an earlier process may have left XDP filters at tc.
pub(super) fn inherited(links: &Links) -> BTreeSet<u32> {
    let at_tc = links.keys().filter(|(_, hook)| *hook == Hook::TcIngress).map(|(ifindex, _)| *ifindex);
    at_tc.filter(|ifindex| !links.contains_key(&(*ifindex, Hook::Xdp))).collect()
}

impl Attachments {
    pub fn without_xdp(&self) -> &BTreeSet<u32> {
        &self.without_xdp
    }

    /// Adds the interfaces that a swap found refusing. An interface stays until it has an XDP link or needs none.
    pub fn note_xdp_refusals<'a>(
        &mut self,
        results: impl Iterator<Item = (&'a Selection, &'a InterfaceOutcome)>,
        selected: &BTreeSet<AttachPoint>,
    ) {
        for (selection, outcome) in results {
            let is_refused =
                outcome.problem.as_ref().is_some_and(|problem| REFUSALS.contains(&problem.reason));
            if selection.variant.hook == Hook::Xdp && is_refused {
                self.without_xdp.insert(outcome.ifindex);
            }
        }
        self.without_xdp.retain(|ifindex| {
            let point = (*ifindex, Hook::Xdp);
            selected.contains(&point) && !self.links.contains_key(&point)
        });
    }
}
