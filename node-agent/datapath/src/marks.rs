//! Attaches the tc program that sets packet marks after XDP, on each interface that has marking rules.
//!
//! Its link is pinned, so marking outlives the agent like the rest of the data plane.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;

use sluice_abi::{Entry, EntryAction};
use sluice_plan::{FilterPart, Hook, NodePlan};

use crate::bpf::{self, Kind};
use crate::error::{Context, Error, Result};
use crate::link::{self, pin_name};
use crate::load::load_mark_program;
use crate::pin;
use crate::select::{AttachPoint, Selection};
use crate::tcx_order;
use crate::validate;

#[derive(Debug)]
pub struct Marks {
    dir: PathBuf,
    /// By interface index.
    links: BTreeMap<u32, MarkLink>,
    program: Option<OwnedFd>,
}

#[derive(Debug)]
struct MarkLink {
    fd: OwnedFd,
    pin: PathBuf,
    /// The link runs this build's program.
    is_current: bool,
}

/// Whether any rule on the interface writes a mark into XDP metadata.
pub fn selection_marks(plan: &NodePlan, selection: &Selection) -> Result<bool> {
    if selection.variant.hook != Hook::Xdp {
        return Ok(false);
    }
    for filter in selection.filters.iter().filter_map(|position| plan.filters.parts.get(*position)) {
        if filter_marks(plan, filter)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether any rule of the filter writes a mark into XDP metadata.
pub fn filter_marks(plan: &NodePlan, filter: &FilterPart) -> Result<bool> {
    // At a tc hook, the filter program sets the packet's mark directly.
    if plan.filters.tables.marks.is_empty() || filter.hook != Hook::Xdp {
        return Ok(false);
    }
    let entries: Vec<Entry> = validate::elements("entries", &plan.filters.tables.entries)?;
    let filter_entries = entries.get(filter.first.into()..filter.end.into()).unwrap_or_default();
    Ok(filter_entries.iter().any(|entry| entry.action == EntryAction::Mark as u8))
}

impl Marks {
    /// Opens the links pinned in `dir`, and unpins those whose interface is gone.
    pub fn open(dir: PathBuf) -> Result<Marks> {
        fs::create_dir_all(&dir).context(|| format!("creating {}", dir.display()))?;
        pin::remove_staged(&dir)?;
        let mut links = BTreeMap::new();
        for entry in fs::read_dir(&dir).context(|| format!("listing {}", dir.display()))? {
            let pin = entry.context(|| format!("listing {}", dir.display()))?.path();
            let fd = bpf::get(&pin, Kind::Link).context(|| format!("opening the link {}", pin.display()))?;
            match interface_of(fd.as_fd()) {
                None => pin::remove(&pin)?,
                Some(ifindex) => {
                    links.insert(ifindex, MarkLink { fd, pin, is_current: false });
                }
            }
        }
        Ok(Marks { dir, links, program: None })
    }

    /// Makes the mark program the first program at the interface's tcx ingress.
    pub fn ensure(&mut self, interface: &str, ifindex: u32) -> Result<()> {
        if let Some(link) = self.links.get_mut(&ifindex)
            && interface_of(link.fd.as_fd()).is_some()
        {
            if link.is_displaced() {
                return link.move_to_front(interface, ifindex);
            }
            return link.renew(program(&mut self.program)?);
        }
        let fd = attach(program(&mut self.program)?, interface, ifindex)?;
        let pin = self.dir.join(pin_name(interface, ifindex));
        // This replaces any stale pin of a removed interface.
        pin::ensure(&pin, fd.as_fd(), Kind::Link)?;
        self.links.insert(ifindex, MarkLink { fd, pin, is_current: true });
        Ok(())
    }

    /// Returns the link of the mark program that the filter program at this hook must follow, if there is one.
    pub fn link_before(&self, (ifindex, hook): AttachPoint) -> Option<BorrowedFd<'_>> {
        if hook != Hook::TcIngress {
            return None;
        }
        let link = self.links.get(&ifindex)?;
        let is_first = interface_of(link.fd.as_fd()).is_some() && !link.is_displaced();
        if is_first { Some(link.fd.as_fd()) } else { None }
    }

    /// Returns the interfaces on which another program runs before the mark program.
    pub fn displaced(&self) -> impl Iterator<Item = u32> {
        self.links.iter().filter(|(_, link)| link.is_displaced()).map(|(ifindex, _)| *ifindex)
    }

    /// Detaches from all other interfaces.
    pub fn retain(&mut self, keep: &BTreeSet<u32>) -> Result<()> {
        for (_, link) in self.links.extract_if(.., |ifindex, _| !keep.contains(ifindex)) {
            detach(link)?;
        }
        Ok(())
    }

    /// Returns the interfaces whose link was detached or unpinned.
    pub fn lost(&self) -> impl Iterator<Item = u32> {
        let is_intact = |link: &MarkLink| {
            let fd = link.fd.as_fd();
            interface_of(fd).is_some() && pin::is_of(&link.pin, fd, Kind::Link)
        };
        self.links.iter().filter(move |(_, link)| !is_intact(link)).map(|(ifindex, _)| *ifindex)
    }
}

impl MarkLink {
    fn is_displaced(&self) -> bool {
        tcx_order::is_displaced(self.fd.as_fd(), None)
    }

    /// Attaches a second copy of the program at the front before detaching this one, so no packet loses its mark.
    fn move_to_front(&mut self, interface: &str, ifindex: u32) -> Result<()> {
        let fd = attach(load_mark_program()?.as_fd(), interface, ifindex)?;
        pin::replace(&self.pin, fd.as_fd(), Kind::Link)?;
        self.is_current = true;
        let old_link = std::mem::replace(&mut self.fd, fd);
        link::detach(old_link.as_fd(), &self.pin)
    }

    /// Replaces the program of an earlier process, and restores the pin if it was removed.
    fn renew(&mut self, program: BorrowedFd<'_>) -> Result<()> {
        if !self.is_current {
            let updated = bpf::link_update(self.fd.as_fd(), program, None);
            updated.context(|| format!("replacing the program of {}", self.pin.display()))?;
            self.is_current = true;
        }
        pin::ensure(&self.pin, self.fd.as_fd(), Kind::Link)
    }
}

fn attach(program: BorrowedFd<'_>, interface: &str, ifindex: u32) -> Result<OwnedFd> {
    bpf::tcx_link_create(program, ifindex, bpf::ATTACH_TCX_INGRESS, None)
        .map_err(|source| Error::MarksRefused { interface: interface.to_owned(), source })
}

/// Loads the program on first use.
fn program(loaded: &mut Option<OwnedFd>) -> Result<BorrowedFd<'_>> {
    if loaded.is_none() {
        *loaded = Some(load_mark_program()?);
    }
    Ok(loaded.as_ref().expect("it was just loaded").as_fd())
}

/// Returns `None` if the interface was removed or the link was detached.
fn interface_of(link: BorrowedFd<'_>) -> Option<u32> {
    bpf::link_info(link).ok().map(|info| info.ifindex).filter(|ifindex| *ifindex != 0)
}

fn detach(link: MarkLink) -> Result<()> {
    pin::remove(&link.pin)?;
    link::detach(link.fd.as_fd(), &link.pin)
}
