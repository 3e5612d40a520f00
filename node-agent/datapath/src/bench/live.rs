//! Generates live frames on an interface, as fast as the kernel can on one CPU.

mod queue;

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use super::assembly;
use super::flows::RESTORED;
use super::kernel::{load, new_array};
use crate::bpf::{self, LinkMode};
use crate::load::{LoadError, live_run};

/// The generator's action on each frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameAction {
    /// Drops the frame at once, to measure the cost of generating it.
    Dropped,
    /// Transmits the frame on the interface.
    Sent,
}

/// Rewrites the frame for each run, with a different IPv4 source address and source port. The IPv4 checksum
/// stays valid if the two halves of the original source address are each other's complement.
#[derive(Debug)]
pub struct Generator {
    program: OwnedFd,
    frame: Vec<u8>,
    _number: OwnedFd,
}

impl Generator {
    /// `frame` must be IPv4 without options, and at least 64 bytes long.
    pub fn new(frame: &[u8], action: FrameAction) -> Result<Generator, LoadError> {
        if frame.len() < RESTORED {
            let problem = format!("{} bytes, at least {RESTORED} are needed", frame.len());
            return Err(LoadError::Object(format!("frame to generate: {problem}")));
        }
        let number = new_array("number", &[0; 8], 8)?;
        let program = load(assembly::generator(frame, number.as_fd(), action == FrameAction::Sent))?;
        Ok(Generator { program, frame: frame.to_vec(), _number: number })
    }

    /// Generates `count` frames on the calling thread. `interface` is an index in that thread's network
    /// namespace.
    pub fn run(&self, count: u32, interface: u32) -> std::io::Result<()> {
        live_run(self.program.as_fd(), &self.frame, count, interface)
    }
}

/// Attaches a program in native mode until the returned link is closed.
pub fn attach(program: BorrowedFd<'_>, interface: u32) -> std::io::Result<OwnedFd> {
    bpf::link_create(program, interface, LinkMode::Native)
}

/// Loads a program that passes every packet.
pub fn pass() -> Result<OwnedFd, LoadError> {
    load(assembly::always(crate::test_run::XdpAction::Pass))
}
