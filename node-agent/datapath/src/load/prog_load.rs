//! Loads programs and BTF with raw bpf(2) calls, and queries loaded programs.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use aya_obj::generated::bpf_insn;

use crate::bpf::{call, call_for_fd, object_name};

const PROG_LOAD: libc::c_int = 5;
const OBJ_GET_INFO_BY_FD: libc::c_int = 15;
const BTF_LOAD: libc::c_int = 18;
const PROG_TYPE_SCHED_CLS: u32 = 3;
const PROG_TYPE_XDP: u32 = 6;
const PROG_TYPE_RAW_TRACEPOINT: u32 = 17;
const ATTACH_TYPE_XDP: u32 = 37;
/// The program takes frames of several buffers (large MTUs).
const XDP_HAS_FRAGS: u32 = 1 << 5;
/// The program is bound to a device without being offloaded to it.
const XDP_DEV_BOUND_ONLY: u32 = 1 << 6;
/// The log level that gives the verifier's statistics and, after a rejection, its last steps.
const LOG: u32 = 1 | 4;
const LOG_SIZE: usize = 16 << 20;
/// An error has this many lines from the end of the log, where the verifier gives its reason.
const REPORTED_LINES: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgramKind {
    Xdp,
    /// XDP for the interface with this index alone.
    BoundXdp(u32),
    Tcx,
    RawTracepoint,
}

/// The fields of a load request that depend on the [`ProgramKind`].
struct KindAttributes {
    kind: u32,
    attach_type: u32,
    flags: u32,
}

impl ProgramKind {
    fn attributes(self) -> KindAttributes {
        let xdp = |flags| KindAttributes { kind: PROG_TYPE_XDP, attach_type: ATTACH_TYPE_XDP, flags };
        match self {
            ProgramKind::Xdp => xdp(XDP_HAS_FRAGS),
            ProgramKind::BoundXdp(_) => xdp(XDP_HAS_FRAGS | XDP_DEV_BOUND_ONLY),
            ProgramKind::Tcx => KindAttributes { kind: PROG_TYPE_SCHED_CLS, attach_type: 0, flags: 0 },
            ProgramKind::RawTracepoint => {
                KindAttributes { kind: PROG_TYPE_RAW_TRACEPOINT, attach_type: 0, flags: 0 }
            }
        }
    }
}

pub struct ProgramRequest<'a> {
    pub kind: ProgramKind,
    pub name: &'a str,
    pub instructions: &'a [bpf_insn],
    pub license: &'a CStr,
    pub btf: BorrowedFd<'a>,
    /// The `bpf_func_info` records, each `function_size` bytes long.
    pub functions: &'a [u8],
    pub function_size: u32,
}

#[repr(C)]
struct LoadAttr {
    kind: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
    name: [u8; 16],
    ifindex: u32,
    attach_type: u32,
    btf: u32,
    function_size: u32,
    functions: u64,
    function_count: u32,
    padding: u32,
}

/// Loads without a log first, because logging costs more than verifying. After a rejection, retries with a
/// log to get the reason.
pub fn load(request: &ProgramRequest<'_>) -> Result<OwnedFd, (io::Error, String)> {
    let source = match load_once(request, &mut []) {
        Ok(fd) => return Ok(fd),
        Err(source) => source,
    };
    // A missing capability fails the load before the verifier runs, so there is no log.
    if source.raw_os_error() == Some(libc::EPERM) {
        return Err((source, String::new()));
    }
    let mut log = vec![0; LOG_SIZE];
    match load_once(request, &mut log) {
        Ok(fd) => Ok(fd),
        Err(source) => Err((source, last_lines(&log))),
    }
}

fn load_once(request: &ProgramRequest<'_>, log: &mut [u8]) -> io::Result<OwnedFd> {
    let name = object_name(request.name);
    let KindAttributes { kind, attach_type, flags } = request.kind.attributes();
    let mut attr = LoadAttr {
        kind,
        instruction_count: request.instructions.len() as u32,
        instructions: request.instructions.as_ptr() as u64,
        license: request.license.as_ptr() as u64,
        log_level: if log.is_empty() { 0 } else { LOG },
        log_size: log.len() as u32,
        log: if log.is_empty() { 0 } else { log.as_mut_ptr() as u64 },
        kernel_version: 0,
        flags,
        name,
        ifindex: if let ProgramKind::BoundXdp(ifindex) = request.kind { ifindex } else { 0 },
        attach_type,
        btf: request.btf.as_raw_fd() as u32,
        function_size: request.function_size,
        functions: request.functions.as_ptr() as u64,
        function_count: request.functions.len() as u32 / request.function_size.max(1),
        padding: 0,
    };
    call_for_fd(PROG_LOAD, &mut attr)
}

fn last_lines(log: &[u8]) -> String {
    // The kernel truncates the log after each function that it accepts, so only the first string is valid.
    let text = String::from_utf8_lossy(log.split(|byte| *byte == 0).next().unwrap_or_default());
    // Newer kernels append one line of statistics for each function, which would push the reason out.
    let lines: Vec<&str> = text.lines().filter(|line| !line.contains(" insns_self ")).collect();
    lines[lines.len().saturating_sub(REPORTED_LINES)..].join("\n")
}

/// Loads type information. Since Linux 4.18.
pub fn load_btf(types: &[u8]) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Attr {
        types: u64,
        log: u64,
        size: u32,
        log_size: u32,
        log_level: u32,
        padding: u32,
    }
    let mut attr = Attr {
        types: types.as_ptr() as u64,
        log: 0,
        size: types.len() as u32,
        log_size: 0,
        log_level: 0,
        padding: 0,
    };
    call_for_fd(BTF_LOAD, &mut attr)
}

/// The properties that the kernel reports for a program. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProgramFacts {
    pub id: u32,
    /// The kernel's hash over the instructions; it does not cover `.rodata`.
    pub tag: [u8; 8],
    pub jited_size: u32,
    pub translated_size: u32,
    /// Instructions that the verifier walked.
    pub verified_instructions: u32,
    pub maps: u32,
}

/// `struct bpf_prog_info`, up to the last field read here.
#[repr(C)]
#[derive(Default)]
struct ProgramInfo {
    kind: u32,
    id: u32,
    tag: [u8; 8],
    jited_size: u32,
    translated_size: u32,
    unread: [u32; 7],
    maps: u32,
    also_unread: [u64; 19],
    recursion_misses: u64,
    verified_instructions: u32,
    attach_btf_object: u32,
}

pub fn program_facts(program: BorrowedFd<'_>) -> io::Result<ProgramFacts> {
    #[repr(C)]
    struct Attr {
        fd: u32,
        size: u32,
        info: u64,
    }
    let mut info = ProgramInfo::default();
    let mut attr = Attr {
        fd: program.as_raw_fd() as u32,
        size: size_of::<ProgramInfo>() as u32,
        info: std::ptr::from_mut(&mut info) as u64,
    };
    call(OBJ_GET_INFO_BY_FD, &mut attr)?;
    Ok(ProgramFacts {
        id: info.id,
        tag: info.tag,
        jited_size: info.jited_size,
        translated_size: info.translated_size,
        verified_instructions: info.verified_instructions,
        maps: info.maps,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_survives_the_statistics_of_many_functions() {
        let statistics = "subprog 1 (parse) global insns_self 0 insns_total 0 stack 0\n".repeat(50);
        let log = format!("unreachable insn 7\n{statistics}processed 0 insns\n");
        assert_eq!(last_lines(log.as_bytes()), "unreachable insn 7\nprocessed 0 insns");
    }
}
