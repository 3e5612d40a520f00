//! Creates XDP and tcx links, and explains the kernel's rejections.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use sluice_plan::AttachMode;

use crate::attached;
use crate::bpf::{self, LinkMode};
use crate::driver_error::DriverError;
use crate::error::{Error, Result};

/// A link that is attached, but not pinned yet.
pub struct NewLink {
    pub fd: OwnedFd,
    pub mode: LinkMode,
    /// The driver's error, if mode Auto fell back to generic XDP.
    pub fallback: Option<String>,
}

pub fn create_tcx(
    program: BorrowedFd<'_>,
    interface: &str,
    ifindex: u32,
    mode: LinkMode,
    after: Option<BorrowedFd<'_>>,
) -> Result<NewLink> {
    let is_egress = mode == LinkMode::TcEgress;
    let attach_type = if is_egress { bpf::ATTACH_TCX_EGRESS } else { bpf::ATTACH_TCX_INGRESS };
    match bpf::tcx_link_create(program, ifindex, attach_type, after) {
        Ok(fd) => Ok(NewLink { fd, mode, fallback: None }),
        Err(source) => match source.raw_os_error() {
            Some(libc::ENODEV) => Err(Error::InterfaceMissing { interface: interface.to_owned() }),
            Some(libc::EPERM | libc::EACCES) => Err(Error::NoPrivilege { missing: vec!["CAP_NET_ADMIN"] }),
            _ => Err(Error::HookRefused { interface: interface.to_owned(), hook: mode.hook(), source }),
        },
    }
}

/// Mode Auto falls back to generic XDP if the driver rejects the program.
pub fn create_xdp(
    program: BorrowedFd<'_>,
    interface: &str,
    ifindex: u32,
    mode: AttachMode,
) -> Result<NewLink> {
    let preferred = if mode == AttachMode::Generic { LinkMode::Generic } else { LinkMode::Native };
    let rejection = match bpf::link_create(program, ifindex, preferred) {
        Ok(fd) => return Ok(NewLink { fd, mode: preferred, fallback: None }),
        Err(error) => explain(error, program, interface, ifindex, preferred),
    };
    if mode != AttachMode::Auto || !matches!(rejection, Error::AttachRefused { .. }) {
        return Err(rejection);
    }
    match bpf::link_create(program, ifindex, LinkMode::Generic) {
        Ok(fd) => Ok(NewLink { fd, mode: LinkMode::Generic, fallback: Some(rejection.to_string()) }),
        Err(error) => Err(explain(error, program, interface, ifindex, LinkMode::Generic)),
    }
}

/// Converts the error of a failed XDP attach into one that names the cause.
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
            Ok(Some(other)) => Error::ForeignProgram { interface, program: other },
            _ if error.raw_os_error() == Some(libc::EEXIST) => Error::BelowProgram { interface },
            _ => Error::AttachRefused {
                interface,
                mode,
                driver: DriverError::ask(error, program, ifindex, mode),
            },
        },
    }
}
