//! Detects external changes to the links and their interfaces.

use std::collections::BTreeSet;

use super::Attachments;
use crate::datapath::drift::Drift;
use crate::datapath::interfaces::{interface_exists, name_of};
use crate::datapath::programs::Programs;
use crate::link::Link;
use crate::select::LocalInterface;

impl Attachments {
    /// `applied` has the interfaces at the last apply, and `current` has them as they are now.
    pub fn drift(
        &self,
        programs: &Programs,
        applied: &[LocalInterface],
        current: &[LocalInterface],
    ) -> Vec<Drift> {
        let mut drift: Vec<Drift> =
            self.links.values().filter_map(|link| self.drift_of(link, programs, applied, current)).collect();

        for ifindex in self.marks.lost() {
            if interface_exists(ifindex) {
                drift.push(Drift::MarksGone { interface: name_of(applied, ifindex) });
            }
        }

        let mut displaced = BTreeSet::new();
        for (&(ifindex, _), link) in &self.links {
            if self.is_displaced(link) {
                displaced.insert(ifindex);
            }
        }
        displaced.extend(self.marks.displaced());
        for ifindex in displaced {
            drift.push(Drift::Displaced { interface: name_of(applied, ifindex) });
        }
        drift
    }

    fn drift_of(
        &self,
        link: &Link,
        programs: &Programs,
        applied: &[LocalInterface],
        current: &[LocalInterface],
    ) -> Option<Drift> {
        let (ifindex, _) = link.attach_point();
        let interface = name_of(applied, ifindex);
        let program_id = match link.program_id() {
            Ok(program_id) if !link.is_dead() => program_id,
            _ if interface_exists(ifindex) => return Some(Drift::LinkGone { interface }),
            _ => return Some(Drift::InterfaceGone { interface }),
        };
        // An idle link runs only its root, which is not among the programs.
        if !self.resets.is_idle(link.attach_point()) && programs.with_id(program_id).is_none() {
            return Some(Drift::OtherProgram { interface, program_id });
        }
        if !link.is_pinned() {
            return Some(Drift::LinkUnpinned { interface });
        }

        let has_known_name = applied.iter().any(|before| before.ifindex == ifindex);
        if !has_known_name {
            return None;
        }
        let renamed = current.iter().find(|now| now.ifindex == ifindex && now.name != interface)?;
        Some(Drift::InterfaceRenamed { interface: renamed.name.clone(), from: interface })
    }
}
