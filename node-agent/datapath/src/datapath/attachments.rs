//! Owns the links that attach the filter programs and the mark program to interfaces.

mod link_drift;
mod link_resets;
mod swap;
mod without_xdp;

pub use link_resets::TakeTurns;

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use sluice_plan::{FilterPart, Hook, NodePlan};

use crate::bpf::LinkMode;
use crate::error::Result;
use crate::excluded::ExcludedFilters;
use crate::link::Link;
use crate::mark_headroom::{MarkHeadroom, Running};
use crate::marks::Marks;
use crate::select::{AttachPoint, LocalInterface, Selection};
use link_resets::LinkResets;
use swap::RejectedMode;

type Links = BTreeMap<AttachPoint, Link>;

pub struct Attachments {
    root: PathBuf,
    links: Links,
    rejected_modes: BTreeMap<AttachPoint, RejectedMode>,
    without_xdp: BTreeSet<u32>,
    resets: LinkResets,
    excluded: ExcludedFilters,
    marks: Marks,
    mark_headroom: MarkHeadroom,
}

impl Attachments {
    /// Takes over the links of an earlier process, and opens its marks and exclusions below `root`.
    pub fn open(root: &Path, links: Vec<Link>, stats: BorrowedFd<'_>) -> Result<Attachments> {
        let links: Links = links.into_iter().map(|link| (link.attach_point(), link)).collect();
        Ok(Attachments {
            root: root.to_owned(),
            without_xdp: without_xdp::inherited(&links),
            links,
            rejected_modes: BTreeMap::new(),
            resets: LinkResets::default(),
            marks: Marks::open(root.join("marks"))?,
            mark_headroom: MarkHeadroom::new(stats)?,
            excluded: ExcludedFilters::open(root.join("excluded")),
        })
    }

    pub fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    pub fn has_link(&self, ifindex: u32, hook: Hook) -> bool {
        self.links.contains_key(&(ifindex, hook))
    }

    pub fn has_generic_link(&self) -> bool {
        self.links.values().any(|link| link.mode() == LinkMode::Generic)
    }

    /// Returns `None` if nothing is attached there.
    pub fn mode_at(&self, point: AttachPoint) -> Option<LinkMode> {
        self.links.get(&point).map(Link::mode)
    }

    /// Returns the link of the interface's filter at tc egress.
    pub fn egress_filter(&self, ifindex: u32) -> Option<BorrowedFd<'_>> {
        self.live_link((ifindex, Hook::TcEgress)).map(Link::fd)
    }

    /// Whether a program is attached there, and the filter was not left out of it.
    pub fn may_enforce(&self, point: AttachPoint, filter: &FilterPart) -> bool {
        let (ifindex, _) = point;
        self.live_link(point).is_some() && !self.excluded.contains(ifindex, filter)
    }

    /// Returns the ids of the programs that the links run.
    pub fn running_programs(&self) -> Result<BTreeSet<u32>> {
        self.links.values().map(Link::program_id).collect()
    }

    /// Returns the interfaces with a link whose hook and program id `is_wanted` accepts.
    pub fn interfaces_running(&self, is_wanted: impl Fn(Hook, u32) -> bool) -> BTreeSet<u32> {
        let mut interfaces = BTreeSet::new();
        for (&(ifindex, hook), link) in &self.links {
            if link.program_id().is_ok_and(|id| is_wanted(hook, id)) {
                interfaces.insert(ifindex);
            }
        }
        interfaces
    }

    /// Whether the program runs behind another tool's program at a tc hook.
    pub fn runs_displaced(&self, program_id: u32) -> bool {
        self.links
            .values()
            .any(|link| link.program_id().is_ok_and(|id| id == program_id) && self.is_displaced(link))
    }

    /// Returns the interface whose XDP program sees the packets of `ingress`. See [`LocalInterface::members`].
    pub fn attached_interface(&self, interfaces: &[LocalInterface], ingress: u32) -> u32 {
        attached_interface(&self.links, interfaces, ingress)
    }

    /// Returns whether another interface has begun to leave packets unmarked.
    pub fn poll_mark_headroom(
        &mut self,
        stats: BorrowedFd<'_>,
        interfaces: &[LocalInterface],
    ) -> Result<bool> {
        let attached = |ingress| attached_interface(&self.links, interfaces, ingress);
        self.mark_headroom.poll(stats, attached, |ifindex| running_xdp(&self.links, ifindex))
    }

    /// Forgets the missing headroom of the programs that were replaced.
    pub fn renew_mark_headroom(&mut self, stats: BorrowedFd<'_>) -> Result<()> {
        self.mark_headroom.renew(stats, |ifindex| running_xdp(&self.links, ifindex))
    }

    pub fn lacks_mark_headroom(&self, ifindex: u32) -> bool {
        self.mark_headroom.lacks_headroom(ifindex)
    }

    /// Detaches the mark program from all other interfaces.
    pub fn retain_marks(&mut self, interfaces: &BTreeSet<u32>) -> Result<()> {
        self.marks.retain(interfaces)
    }

    /// Records the filters that the attached programs leave out.
    pub fn record_exclusions<'a>(
        &mut self,
        plan: &NodePlan,
        selections: impl Iterator<Item = &'a Selection>,
    ) -> Result<()> {
        self.excluded.replace(plan, selections)
    }

    /// Returns the indexes of the interfaces that had a filter program.
    pub fn detach_all(&mut self) -> Result<Vec<u32>> {
        let interfaces: BTreeSet<u32> = self.links.keys().map(|(ifindex, _)| *ifindex).collect();
        for link in std::mem::take(&mut self.links).into_values() {
            link.detach()?;
        }
        self.marks.retain(&BTreeSet::new())?;
        Ok(interfaces.into_iter().collect())
    }

    fn live_link(&self, point: AttachPoint) -> Option<&Link> {
        self.links.get(&point).filter(|link| !link.is_dead())
    }

    /// Returns whether a program other than the mark program runs before this link at its tc hook.
    fn is_displaced(&self, link: &Link) -> bool {
        link.is_displaced(self.marks.link_before(link.attach_point()))
    }
}

fn attached_interface(links: &Links, interfaces: &[LocalInterface], ingress: u32) -> u32 {
    let has_xdp = |ifindex: u32| links.contains_key(&(ifindex, Hook::Xdp));
    if has_xdp(ingress) {
        return ingress;
    }
    let upper = interfaces.iter().find(|upper| upper.members.contains(&ingress) && has_xdp(upper.ifindex));
    upper.map_or(ingress, |upper| upper.ifindex)
}

/// Returns the XDP program that runs on the interface.
fn running_xdp(links: &Links, ifindex: u32) -> Option<Running> {
    let link = links.get(&(ifindex, Hook::Xdp))?;
    Some(Running { program_id: link.program_id().ok()?, mode: link.mode() })
}
