//! Keeps one of the agent's helper programs attached to the egress of interfaces. The attachments outlive the agent.
//!
//! A program attaches in front of all others except Sluice's own egress filter, since a CNI's program can end the chain.

mod clsact;
mod role;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::bpf::{self, Kind};
use crate::error::{Context, Result};
use crate::{link, pin, preflight, tcx_order};

pub use role::Role;

/// Ends the name of a pin that stands for a clsact filter.
const CLSACT_SUFFIX: &str = "-clsact";

pub struct EgressHook {
    role: Role,
    directory: PathBuf,
    has_tcx: bool,
    /// By interface index.
    attached: BTreeMap<u32, Attachment>,
}

struct Attachment {
    /// `None` for a clsact filter, which has no link. Its pin holds the program, so that the next process finds the filter.
    link: Option<OwnedFd>,
    pin: PathBuf,
}

/// An external change to an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Detached,
    Displaced,
    Unpinned,
}

impl EgressHook {
    /// Finds the attachments of an earlier process.
    pub fn open(root: &Path, role: Role) -> Result<EgressHook> {
        let directory = root.join(role.directory);
        let mut attached = BTreeMap::new();
        for pin in fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
            let name = pin.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let Ok(ifindex) = name.trim_end_matches(CLSACT_SUFFIX).parse() else { continue };
            let link = if name.ends_with(CLSACT_SUFFIX) {
                None
            } else {
                Some(bpf::get(&pin, Kind::Link).context(|| format!("opening the link {}", pin.display()))?)
            };
            attached.insert(ifindex, Attachment { link, pin });
        }
        Ok(EgressHook { role, directory, has_tcx: preflight::tcx(), attached })
    }

    pub fn avoid_tcx(&mut self) {
        self.has_tcx = false;
    }

    pub fn interfaces(&self) -> impl Iterator<Item = u32> {
        self.attached.keys().copied()
    }

    /// Detaches the program from the interfaces that are not wanted.
    pub fn retain(&mut self, is_wanted: impl Fn(u32) -> bool) -> Result<()> {
        let unwanted: Vec<_> = self.attached.extract_if(.., |ifindex, _| !is_wanted(*ifindex)).collect();
        for (ifindex, Attachment { link, pin }) in unwanted {
            match &link {
                Some(fd) => link::detach(fd.as_fd(), &pin)?,
                None => clsact::remove(self.role, ifindex)
                    .context(|| format!("removing the tc filter {}", self.role.program))?,
            }
            pin::remove(&pin)?;
        }
        Ok(())
    }

    /// Makes an attachment that is still there run `program`, without a gap. [`Self::damage`] shows whether that has worked.
    pub fn update(&self, ifindex: u32, program: BorrowedFd<'_>, program_id: u32) {
        let Some(Attachment { link, pin }) = self.attached.get(&ifindex) else { return };
        if let Some(link) = link {
            bpf::link_update(link.as_fd(), program, None).ok();
            return;
        }
        let lacks_program = matches!(clsact::position(ifindex, program_id), Ok(None));
        if lacks_program && clsact::replace(self.role, ifindex, program).is_ok() {
            pin::replace(pin, program, Kind::Program).ok();
        }
    }

    /// Replaces the interface's attachment, with a short gap. `filter` is the link of its egress filter.
    pub fn attach(
        &mut self,
        ifindex: u32,
        program: BorrowedFd<'_>,
        filter: Option<BorrowedFd<'_>>,
    ) -> Result<()> {
        self.retain(|other| other != ifindex)?;
        let attachment = if self.has_tcx {
            let link = bpf::tcx_link_create(program, ifindex, bpf::ATTACH_TCX_EGRESS, filter)
                .context(|| "attaching at tcx egress".into())?;
            let pin = self.directory.join(ifindex.to_string());
            pin::ensure(&pin, link.as_fd(), Kind::Link)?;
            Attachment { link: Some(link), pin }
        } else {
            let pin = self.directory.join(format!("{ifindex}{CLSACT_SUFFIX}"));
            pin::ensure(&pin, program, Kind::Program)?;
            if let Err(error) = clsact::add(self.role, ifindex, program) {
                pin::remove(&pin)?;
                return Err(error).context(|| "adding a tc filter at egress priority 1".into());
            }
            Attachment { link: None, pin }
        };
        self.attached.insert(ifindex, attachment);
        Ok(())
    }

    /// Returns what has happened to the interface's attachment, or `None` if it is intact.
    ///
    /// Any program other than `program_id`, such as that of an earlier process, counts as detached.
    pub fn damage(&self, ifindex: u32, program_id: u32, filter: Option<BorrowedFd<'_>>) -> Option<Damage> {
        let Some(Attachment { link, pin }) = self.attached.get(&ifindex) else {
            return Some(Damage::Detached);
        };
        let Some(link) = link.as_ref().map(AsFd::as_fd) else {
            // An intact filter is the first of the chain, at position 0.
            return match clsact::position(ifindex, program_id).unwrap_or_default() {
                None => Some(Damage::Detached),
                Some(0) if pin.exists() => None,
                Some(0) => Some(Damage::Unpinned),
                Some(_) => Some(Damage::Displaced),
            };
        };
        if !bpf::link_info(link).is_ok_and(|info| info.ifindex == ifindex && info.program_id == program_id) {
            Some(Damage::Detached)
        } else if tcx_order::is_displaced(link, filter) {
            Some(Damage::Displaced)
        } else if !pin::is_of(pin, link, Kind::Link) {
            Some(Damage::Unpinned)
        } else {
            None
        }
    }

    fn link(&self, ifindex: u32) -> Option<BorrowedFd<'_>> {
        self.attached.get(&ifindex)?.link.as_ref().map(AsFd::as_fd)
    }
}

/// Whether an eBPF program runs at the interface's egress that belongs neither to `own_hooks` nor to the egress filter's link.
pub fn has_other_program(
    ifindex: u32,
    own_hooks: [&EgressHook; 2],
    filter: Option<BorrowedFd<'_>>,
) -> io::Result<bool> {
    let links = own_hooks.iter().filter_map(|hook| hook.link(ifindex)).chain(filter);
    let own_ids: Vec<u32> = links.filter_map(|link| Some(bpf::link_info(link).ok()?.program_id)).collect();
    let has_tcx = own_hooks.iter().any(|hook| hook.has_tcx);
    let chain = if has_tcx { bpf::tcx_programs(ifindex, bpf::ATTACH_TCX_EGRESS)? } else { Vec::new() };
    Ok(chain.iter().any(|id| !own_ids.contains(id))
        || clsact::has_other_program(ifindex, &own_hooks.map(|hook| hook.role))?)
}
