//! Wraps `BPF_PROG_TEST_RUN`, which runs frames through a program that need not be attached.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use crate::bpf::call;

const PROG_TEST_RUN: libc::c_int = 10;

/// Result of a test run.
#[derive(Clone, Copy, Debug)]
pub struct TestRun {
    pub action: u32,
    /// Length of the frame as the program left it.
    pub size: usize,
    /// The mean time per run, in nanoseconds.
    pub duration: u32,
}

/// `struct xdp_md`.
#[repr(C)]
#[derive(Default)]
struct Context {
    data: u32,
    data_end: u32,
    metadata: u32,
    ingress: u32,
    queue: u32,
    egress: u32,
}

/// How a test frame reaches the program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// One packet, with as many bytes in the first buffer as fit there.
    #[default]
    Plain,
    /// XDP only: the first buffer holds this many bytes, at least 14. Needs Linux 6.18.
    Split(u32),
    /// tc only: several segments with one header (GSO, GRO).
    Merged,
}

/// `struct __sk_buff` up to `gso_size`. The kernel treats the remaining fields as zero.
#[repr(C)]
struct SkBuff {
    unused: [u32; 44],
    gso_size: u32,
}

/// The program only tests `gso_size` for zero.
const MERGED: SkBuff = SkBuff { unused: [0; 44], gso_size: 1448 };

#[repr(C)]
#[derive(Default)]
struct Attr {
    program: u32,
    action: u32,
    size_in: u32,
    size_out: u32,
    data_in: u64,
    data_out: u64,
    repeat: u32,
    duration: u32,
    context_size_in: u32,
    context_size_out: u32,
    context_in: u64,
    context_out: u64,
    flags: u32,
    cpu: u32,
    batch_size: u32,
    padding: u32,
}

/// Runs a frame of at least 14 bytes as if it arrived on interface `ingress`, which must exist in this
/// network namespace. Pass `None` for a tcx program, which runs on the loopback interface. `frame_out` may be
/// empty.
pub fn test_run(
    program: BorrowedFd<'_>,
    frame: &[u8],
    frame_out: &mut [u8],
    repeat: u32,
    ingress: Option<u32>,
) -> io::Result<TestRun> {
    test_run_as(Layout::Plain, program, frame, frame_out, repeat, ingress)
}

/// Like [`test_run`], with a chosen layout. A layout that does not apply to the program's hook is ignored.
pub fn test_run_as(
    layout: Layout,
    program: BorrowedFd<'_>,
    frame: &[u8],
    frame_out: &mut [u8],
    repeat: u32,
    ingress: Option<u32>,
) -> io::Result<TestRun> {
    let Some(ingress) = ingress else {
        return run(program, (layout == Layout::Merged).then_some(&MERGED), frame, frame_out, repeat);
    };
    let mut context = context(frame, ingress);
    if let Layout::Split(first_buffer) = layout {
        context.data_end = context.data_end.min(first_buffer);
    }
    run(program, Some(&context), frame, frame_out, repeat)
}

/// Like [`test_run`], but runs the frame once. Its first `metadata` bytes are XDP metadata. That length must
/// be a multiple of four.
pub fn test_run_behind_metadata(
    program: BorrowedFd<'_>,
    metadata: u32,
    frame: &[u8],
    ingress: u32,
) -> io::Result<TestRun> {
    let context = Context { data: metadata, ..context(frame, ingress) };
    run(program, Some(&context), frame, &mut [], 1)
}

fn run<C>(
    program: BorrowedFd<'_>,
    context: Option<&C>,
    frame: &[u8],
    frame_out: &mut [u8],
    repeat: u32,
) -> io::Result<TestRun> {
    let mut attr = Attr {
        program: program.as_raw_fd() as u32,
        size_in: frame.len() as u32,
        size_out: frame_out.len() as u32,
        data_in: frame.as_ptr() as u64,
        data_out: if frame_out.is_empty() { 0 } else { frame_out.as_mut_ptr() as u64 },
        repeat,
        context_size_in: context.map_or(0, |_| size_of::<C>() as u32),
        context_in: context.map_or(0, |context| std::ptr::from_ref(context) as u64),
        ..Attr::default()
    };
    call(PROG_TEST_RUN, &mut attr)?;
    Ok(TestRun { action: attr.action, size: attr.size_out as usize, duration: attr.duration })
}

/// Runs `count` live frames, whose verdicts take effect: `XDP_TX` transmits on interface `egress`. A recycled
/// frame may still have the changes of the program and the receiver. Needs Linux 5.18.
#[cfg(feature = "bench")]
pub fn live_run(program: BorrowedFd<'_>, frame: &[u8], count: u32, egress: u32) -> io::Result<()> {
    const LIVE_FRAMES: u32 = 1 << 1;
    let context = context(frame, egress);
    let mut attr = Attr {
        program: program.as_raw_fd() as u32,
        size_in: frame.len() as u32,
        data_in: frame.as_ptr() as u64,
        repeat: count,
        context_size_in: size_of::<Context>() as u32,
        context_in: std::ptr::from_ref(&context) as u64,
        flags: LIVE_FRAMES,
        ..Attr::default()
    };
    call(PROG_TEST_RUN, &mut attr).map(drop)
}

fn context(frame: &[u8], ingress: u32) -> Context {
    Context { data_end: frame.len() as u32, ingress, ..Context::default() }
}
