//! Attaches a program to one interface through a pinned `bpf_link`, which outlives the agent.

mod create;

use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use sluice_plan::{AttachMode, Hook};

use crate::attached::{self, AttachedMode as XdpPlace};
use crate::bpf::{self, Kind, LinkMode};
use crate::driver_error::NO_NATIVE_XDP;
use crate::error::{Context, Result};
use crate::pin;
use crate::root::Root;
use crate::select::{AttachPoint, Selection};
use crate::tcx_order;
use create::{NewLink, create_tcx, create_xdp};

/// A program for a link to run.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub program: BorrowedFd<'a>,
    /// The link runs the program through a [`Root`].
    pub has_root: bool,
}

/// Dropping a link leaves the program attached. Only [`Link::detach`] removes it.
#[derive(Debug)]
pub struct Link {
    fd: OwnedFd,
    pin: PathBuf,
    ifindex: u32,
    mode: LinkMode,
    /// The driver's error, if this process fell back to generic mode.
    fallback: Option<String>,
    /// The link keeps its root even while it runs another program directly.
    root: Option<Root>,
}

impl Link {
    /// Attaches the program and pins the link. At a tc hook it goes to the front of the chain, or directly after `mark_link`.
    /// At XDP, an interface that already has a program gives [`ForeignProgram`](crate::Error::ForeignProgram).
    pub fn attach(
        dir: &Path,
        target: Target<'_>,
        selection: &Selection,
        mark_link: Option<BorrowedFd<'_>>,
    ) -> Result<Link> {
        let interface = &selection.interface.name;
        let (ifindex, hook) = selection.attach_point();
        let root = if target.has_root { Some(Root::load(target.program)?) } else { None };
        let program = root.as_ref().map_or(target.program, Root::fd);
        let NewLink { fd, mode, fallback } = match hook {
            Hook::Xdp => create_xdp(program, interface, ifindex, selection.attach)?,
            Hook::TcIngress => create_tcx(program, interface, ifindex, LinkMode::TcIngress, mark_link)?,
            Hook::TcEgress => create_tcx(program, interface, ifindex, LinkMode::TcEgress, mark_link)?,
        };
        let pin = dir.join(pin_name_at(interface, ifindex, hook));
        // An existing pin with this name belongs to a removed interface, because a live link would have been
        // adopted.
        let link = Link { fd, pin, ifindex, mode, fallback, root };
        link.ensure_pinned()?;
        Ok(link)
    }

    /// Opens every link pinned in `dir`, and unpins those whose interface is gone.
    pub fn adopt_all(dir: &Path) -> Result<Vec<Link>> {
        pin::remove_staged(dir)?;
        let mut links = Vec::new();
        for entry in fs::read_dir(dir).context(|| format!("listing {}", dir.display()))? {
            let pin = entry.context(|| format!("listing {}", dir.display()))?.path();
            let fd = bpf::get(&pin, Kind::Link).context(|| format!("opening the link {}", pin.display()))?;
            let info =
                bpf::link_info(fd.as_fd()).context(|| format!("querying the link {}", pin.display()))?;
            let is_interface_gone = info.ifindex == 0;
            if is_interface_gone {
                pin::remove(&pin)?;
                continue;
            }
            let mode = if info.kind == bpf::LINK_TYPE_TCX {
                let is_egress = info.attach_type == bpf::ATTACH_TCX_EGRESS;
                Some(if is_egress { LinkMode::TcEgress } else { LinkMode::TcIngress })
            } else {
                mode_of(info.ifindex)
            };
            match mode {
                Some(mode) => links.push(Link {
                    root: Root::open(&pin),
                    fd,
                    pin,
                    ifindex: info.ifindex,
                    mode,
                    fallback: None,
                }),
                // Unpinning would detach it, and it may belong to another network namespace.
                None => {
                    tracing::warn!(pin = %pin.display(), "the pinned link is not attached to an interface in this network namespace")
                }
            }
        }
        Ok(links)
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    pub fn hook(&self) -> Hook {
        self.mode.hook()
    }

    pub fn attach_point(&self) -> AttachPoint {
        (self.ifindex, self.hook())
    }

    pub fn mode(&self) -> LinkMode {
        self.mode
    }

    /// Whether the link's mode satisfies `wanted`.
    pub fn satisfies(&self, wanted: AttachMode) -> bool {
        // Only XDP has modes.
        if self.hook() != Hook::Xdp {
            return true;
        }
        match wanted {
            AttachMode::Auto => true,
            AttachMode::Native => self.mode == LinkMode::Native,
            AttachMode::Generic => self.mode == LinkMode::Generic,
        }
    }

    /// Returns the cause, the cost and the fix if mode Auto has fallen back to generic XDP.
    pub fn fallback(&self, selection: &Selection) -> Option<String> {
        if selection.attach != AttachMode::Auto || self.mode != LinkMode::Generic {
            return None;
        }
        let cause = self.fallback.as_deref().unwrap_or(
            "it was attached in generic mode while attach.mode was Generic, or by an earlier run of the agent",
        );
        let fix = match &selection.interface.physical_ports[..] {
            [] if cause.contains(NO_NATIVE_XDP) => {
                "if the interface is stacked on a NIC, select that NIC instead".to_owned()
            }
            [] => format!(
                "to retry native mode, run `bpftool link detach pinned {}` on the node",
                self.pin.display()
            ),
            ports => format!(
                "for native mode, write interfaces: {{names: [{}]}}, which selects all of that traffic",
                ports.join(", ")
            ),
        };
        Some(format!("{cause}; generic XDP can double the CPU time of bulk TCP: {fix}"))
    }

    /// Whether the interface was removed or the link was detached.
    pub fn is_dead(&self) -> bool {
        bpf::link_info(self.fd.as_fd()).map_or(true, |info| info.ifindex == 0)
    }

    /// Returns whether a program other than that of `mark_link` runs before this one at its tc hook.
    pub fn is_displaced(&self, mark_link: Option<BorrowedFd<'_>>) -> bool {
        tcx_order::is_displaced(self.fd.as_fd(), mark_link)
    }

    /// Replaces this tcx link with one that runs `program` at the front of the chain, or directly after `mark_link`.
    ///
    /// The kernel cannot move a link. The new link is attached before the old one is detached, so no packet goes unfiltered.
    /// `program` must differ from the running one, because a chain holds each program only once.
    pub fn move_to_front(
        &mut self,
        program: BorrowedFd<'_>,
        interface: &str,
        mark_link: Option<BorrowedFd<'_>>,
    ) -> Result<()> {
        let fd = create_tcx(program, interface, self.ifindex, self.mode, mark_link)?.fd;
        pin::replace(&self.pin, fd.as_fd(), Kind::Link)?;
        let old_link = std::mem::replace(&mut self.fd, fd);
        detach(old_link.as_fd(), &self.pin)
    }

    pub fn is_pinned(&self) -> bool {
        pin::is_of(&self.pin, self.fd.as_fd(), Kind::Link)
            && self.root.as_ref().is_none_or(|root| root.is_pinned(&self.pin))
    }

    /// Creates any missing pins. The root comes first, because a link that outlived its slot would pass every packet.
    pub fn ensure_pinned(&self) -> Result<()> {
        if let Some(root) = &self.root {
            root.ensure_pinned(&self.pin)?;
        }
        pin::ensure(&self.pin, self.fd.as_fd(), Kind::Link)
    }

    /// Returns the active program. That is the root itself if its slot is empty.
    pub fn program_id(&self) -> Result<u32> {
        match self.attached_root() {
            Some(root) => Ok(root.target()?.unwrap_or(root.id())),
            None => self.attached_id(),
        }
    }

    pub fn attached_root(&self) -> Option<&Root> {
        self.root.as_ref().filter(|root| self.attached_id().is_ok_and(|id| id == root.id()))
    }

    /// Returns the program that the driver has.
    pub fn attached_id(&self) -> Result<u32> {
        let info = bpf::link_info(self.fd.as_fd())
            .context(|| format!("querying the link {}", self.pin.display()))?;
        Ok(info.program_id)
    }

    /// Replaces the program atomically. A link without a root fails if `old` is given and it runs a different program.
    pub fn replace(&mut self, new: Target<'_>, old: Option<BorrowedFd<'_>>) -> Result<()> {
        if new.has_root && self.root.is_none() {
            self.root = Some(Root::load(new.program)?);
        }
        let attached_root = self.attached_root().map(Root::fd);
        match &self.root {
            Some(root) if new.has_root => {
                root.ensure_pinned(&self.pin)?;
                root.set_target(new.program)?;
                if attached_root.is_none() {
                    self.update(root.fd(), old)?;
                }
                Ok(())
            }
            _ => self.update(new.program, attached_root.or(old)),
        }
    }

    /// Stops filtering at XDP, but leaves the driver a program.
    pub fn pass_everything(&mut self) -> Result<()> {
        if let Some(root) = self.attached_root() {
            root.clear()?;
        } else {
            let root = Root::load_empty()?;
            self.update(root.fd(), None)?;
            self.root = Some(root);
        }
        self.ensure_pinned()
    }

    fn update(&self, new: BorrowedFd<'_>, old: Option<BorrowedFd<'_>>) -> Result<()> {
        bpf::link_update(self.fd.as_fd(), new, old)
            .context(|| format!("replacing the expected program of {}", self.pin.display()))
    }

    /// Removes the pin of a link whose interface is gone.
    pub fn forget(self) {
        if let Err(error) = pin::remove(&self.pin) {
            tracing::warn!(%error, "cannot remove the pin of a defunct link");
        }
    }

    pub fn detach(self) -> Result<()> {
        pin::remove(&self.pin)?;
        detach(self.fd.as_fd(), &self.pin)
    }
}

/// Detaches a link, unless it is already detached. `pin` names it in the error.
pub(crate) fn detach(link: BorrowedFd<'_>, pin: &Path) -> Result<()> {
    match bpf::link_detach(link) {
        Err(error) if !matches!(error.raw_os_error(), Some(libc::ENODEV | libc::ENOLINK)) => {
            Err(error).context(|| format!("detaching {}", pin.display()))
        }
        _ => Ok(()),
    }
}

fn mode_of(ifindex: u32) -> Option<LinkMode> {
    match attached::attached(ifindex) {
        Ok(Some(attached)) if attached.place == XdpPlace::Generic => Some(LinkMode::Generic),
        Ok(Some(_)) => Some(LinkMode::Native),
        _ => None,
    }
}

/// Returns a distinct name for each hook of an interface.
fn pin_name_at(interface: &str, ifindex: u32, hook: Hook) -> String {
    let name = pin_name(interface, ifindex);
    match hook {
        Hook::Xdp => name,
        Hook::TcIngress => format!("{name}-ingress"),
        Hook::TcEgress => format!("{name}-egress"),
    }
}

/// The index keeps names unique when interfaces are renamed. bpffs does not allow dots.
pub(crate) fn pin_name(interface: &str, ifindex: u32) -> String {
    format!("{}-{ifindex}", interface.replace('.', "_"))
}
