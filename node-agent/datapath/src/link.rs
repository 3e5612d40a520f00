//! Attaches a program to one interface through a pinned `bpf_link`, which outlives the agent.

use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use sluice_plan::{AttachMode, Hook};

use crate::attached::{self, AttachedMode as XdpPlace};
use crate::bpf::{self, Kind, LinkMode};
use crate::driver_error::DriverError;
use crate::error::{Context, Error, Result};
use crate::pin;
use crate::select::AttachPoint;
use crate::tcx_order;

/// Dropping a link leaves the program attached. Only [`Link::detach`] removes it.
#[derive(Debug)]
pub struct Link {
    fd: OwnedFd,
    pin: PathBuf,
    ifindex: u32,
    mode: LinkMode,
    /// The driver's error, if this process fell back to generic mode.
    fallback: Option<String>,
}

impl Link {
    /// Attaches the program and pins the link. At a tc hook it goes to the front of the chain, or directly after `mark_link`.
    /// At XDP, an interface that already has a program gives [`Error::ForeignProgram`].
    pub fn attach(
        dir: &Path,
        program: BorrowedFd<'_>,
        interface: &str,
        ifindex: u32,
        hook: Hook,
        mode: AttachMode,
        mark_link: Option<BorrowedFd<'_>>,
    ) -> Result<Link> {
        let (fd, mode, fallback) = match hook {
            Hook::Xdp => create(program, interface, ifindex, mode)?,
            Hook::TcIngress => create_tcx(program, interface, ifindex, LinkMode::TcIngress, mark_link)?,
            Hook::TcEgress => create_tcx(program, interface, ifindex, LinkMode::TcEgress, mark_link)?,
        };
        let pin = dir.join(pin_name_at(interface, ifindex, hook));
        // An existing pin with this name belongs to a removed interface, because a live link would have been
        // adopted.
        pin::ensure(&pin, fd.as_fd(), Kind::Link)?;
        Ok(Link { fd, pin, ifindex, mode, fallback })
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
            if info.ifindex == 0 {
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
                Some(mode) => links.push(Link { fd, pin, ifindex: info.ifindex, mode, fallback: None }),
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

    pub fn place(&self) -> AttachPoint {
        (self.ifindex, self.hook())
    }

    pub fn mode(&self) -> LinkMode {
        self.mode
    }

    /// Whether the link's mode satisfies `wanted`.
    pub fn satisfies(&self, wanted: AttachMode) -> bool {
        match wanted {
            _ if self.hook() != Hook::Xdp => true,
            AttachMode::Auto => true,
            AttachMode::Native => self.mode == LinkMode::Native,
            AttachMode::Generic => self.mode == LinkMode::Generic,
        }
    }

    /// Returns the reason if mode Auto has fallen back to generic XDP.
    pub fn fallback(&self, wanted: AttachMode) -> Option<String> {
        let fell_back = wanted == AttachMode::Auto && self.mode == LinkMode::Generic;
        let earlier = || {
            "it was attached in generic mode while attach.mode was Generic, or by an earlier run of the agent: to \
             retry native mode, set attach.mode to Native and then back to Auto"
                .into()
        };
        fell_back.then(|| self.fallback.clone().unwrap_or_else(earlier))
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
        let (fd, ..) = create_tcx(program, interface, self.ifindex, self.mode, mark_link)?;
        pin::replace(&self.pin, fd.as_fd(), Kind::Link)?;
        detach(std::mem::replace(&mut self.fd, fd).as_fd(), &self.pin)
    }

    pub fn is_pinned(&self) -> bool {
        pin::is_of(&self.pin, self.fd.as_fd(), Kind::Link)
    }

    /// Restores the pin if it was removed.
    pub fn ensure_pinned(&self) -> Result<()> {
        pin::ensure(&self.pin, self.fd.as_fd(), Kind::Link)
    }

    pub fn program_id(&self) -> Result<u32> {
        let info = bpf::link_info(self.fd.as_fd())
            .context(|| format!("querying the link {}", self.pin.display()))?;
        Ok(info.program_id)
    }

    /// Replaces the program atomically. Fails if `old` is given and the link runs a different program.
    pub fn replace(&self, new: BorrowedFd<'_>, old: Option<BorrowedFd<'_>>) -> Result<()> {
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

fn create_tcx(
    program: BorrowedFd<'_>,
    interface: &str,
    ifindex: u32,
    mode: LinkMode,
    after: Option<BorrowedFd<'_>>,
) -> Result<(OwnedFd, LinkMode, Option<String>)> {
    let egress = mode == LinkMode::TcEgress;
    let attach_type = if egress { bpf::ATTACH_TCX_EGRESS } else { bpf::ATTACH_TCX_INGRESS };
    match bpf::tcx_link_create(program, ifindex, attach_type, after) {
        Ok(fd) => Ok((fd, mode, None)),
        Err(source) => match source.raw_os_error() {
            Some(libc::ENODEV) => Err(Error::InterfaceMissing { interface: interface.to_owned() }),
            Some(libc::EPERM | libc::EACCES) => Err(Error::NoPrivilege { missing: vec!["CAP_NET_ADMIN"] }),
            _ => Err(Error::HookRefused { interface: interface.to_owned(), hook: mode.hook(), source }),
        },
    }
}

fn create(
    program: BorrowedFd<'_>,
    interface: &str,
    ifindex: u32,
    mode: AttachMode,
) -> Result<(OwnedFd, LinkMode, Option<String>)> {
    let first = if mode == AttachMode::Generic { LinkMode::Generic } else { LinkMode::Native };
    let rejection = match bpf::link_create(program, ifindex, first) {
        Ok(fd) => return Ok((fd, first, None)),
        Err(error) => explain(error, program, interface, ifindex, first),
    };
    if mode != AttachMode::Auto || !matches!(rejection, Error::AttachRefused { .. }) {
        return Err(rejection);
    }
    match bpf::link_create(program, ifindex, LinkMode::Generic) {
        Ok(fd) => Ok((fd, LinkMode::Generic, Some(rejection.to_string()))),
        Err(error) => Err(explain(error, program, interface, ifindex, LinkMode::Generic)),
    }
}

fn explain(
    error: io::Error,
    program: BorrowedFd<'_>,
    interface: &str,
    ifindex: u32,
    mode: LinkMode,
) -> Error {
    let interface = interface.to_owned();
    match error.raw_os_error() {
        Some(libc::ENODEV) => Error::InterfaceMissing { interface },
        Some(libc::EPERM | libc::EACCES) => Error::NoPrivilege { missing: vec!["CAP_NET_ADMIN"] },
        _ => match attached::attached(ifindex) {
            Ok(Some(found)) => Error::ForeignProgram { interface, found },
            _ if error.raw_os_error() == Some(libc::EEXIST) => Error::BelowProgram { interface },
            _ => Error::AttachRefused {
                interface,
                mode,
                driver: DriverError::ask(error, program, ifindex, mode),
            },
        },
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
