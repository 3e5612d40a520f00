//! Creates XDP and tcx links, and explains the kernel's rejections.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use sluice_plan::AttachMode;

use crate::attached;
use crate::bpf::{self, LinkMode};
use crate::driver_error::DriverError;
use crate::error::{Error, Result};

pub fn create_tcx(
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

/// Also returns the driver's error if mode Auto falls back to generic XDP.
pub fn create_xdp(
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
