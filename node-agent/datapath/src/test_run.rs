//! Runs test packets through a loaded program with `BPF_PROG_TEST_RUN`.
//!
//! The program need not be attached. Live counters are unaffected, because a run on interface 1 counts in the staged half of the
//! maps.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::{NO_TARGET, SharedMap, Trace};

use sluice_plan::{Hook, NodePlan};

use crate::balancer::Site;
use crate::bpf;
use crate::load::{Layout, LoadError, Loaded, test_run_as, test_run_behind_metadata};
use crate::node_maps::{NodeMaps, Peers};

/// The kernel runs nothing shorter than an Ethernet header (`ETH_HLEN`).
pub const MIN_FRAME: usize = 14;

/// The interface index of test runs. It is the loopback, to which Sluice never attaches.
pub(crate) const STAGED: u32 = 1;

/// The clock's start value for timed test runs, in nanoseconds.
const CLOCK_START_NS: u64 = 1_000_000_000;
const NO_TIMESTAMP: u64 = 0;

/// Return values of a tcx program.
const TCX_NEXT: u32 = -1i32 as u32;
const TCX_DROP: u32 = 2;

/// Key of the only element.
const ONLY_KEY: [u8; 4] = [0; 4];

/// Extra bytes in the output buffer for a tunnel header.
const HEADROOM: usize = 256;

/// Verdict of an XDP program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum XdpAction {
    Aborted,
    Drop,
    Pass,
    Tx,
    Redirect,
}

/// The result of one test run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub verdict: XdpAction,
    pub trace: Trace,
    /// The frame as the program left it.
    pub frame_out: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The kernel cannot run such a frame, so only the interpreter can evaluate it.
    #[error("the frame has {0} bytes; the kernel needs at least {MIN_FRAME} bytes for a test run")]
    TooShort(usize),
    #[error("the program returned {0}, which is not a valid action for its hook")]
    Action(u32),
    #[error("BPF_PROG_TEST_RUN")]
    Run(#[source] io::Error),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("trace of the run")]
    Trace(#[source] io::Error),
}

impl RunError {
    /// Whether the kernel cannot run this one frame, although the program works. Limits differ by kernel and hook: older
    /// kernels run at most a page at the tc hooks, and newer ones reject a truncated IP header there.
    pub fn is_frame_rejected(&self) -> bool {
        match self {
            RunError::TooShort(_) => true,
            RunError::Run(error) => {
                matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOMEM | libc::E2BIG))
            }
            RunError::Action(_) | RunError::Load(_) | RunError::Trace(_) => false,
        }
    }
}

impl Loaded {
    /// Runs one frame with the staged counters. The frame never exceeds a rate limit.
    pub fn run(&self, frame: &[u8]) -> Result<Outcome, RunError> {
        self.run_timed(frame, NO_TIMESTAMP, Layout::Plain)
    }

    /// Runs one frame with the staged counters as if it arrived at `time`, and charges it to the rate limits.
    /// The program must have private maps.
    pub fn run_at(&self, frame: &[u8], time: Duration, layout: Layout) -> Result<Outcome, RunError> {
        // The offset keeps a time of zero from being `NO_TIMESTAMP`.
        self.run_timed(frame, time.as_nanos() as u64 + CLOCK_START_NS, layout)
    }

    fn run_timed(&self, frame: &[u8], now: u64, layout: Layout) -> Result<Outcome, RunError> {
        if frame.len() < MIN_FRAME {
            return Err(RunError::TooShort(frame.len()));
        }
        self.prepare_trace(now)?;
        let mut frame_out = vec![0; frame.len() + HEADROOM];
        let ingress = (self.hook() == Hook::Xdp).then_some(STAGED);
        let result = test_run_as(layout, self.program_fd(), frame, &mut frame_out, 1, ingress);
        let result = result.map_err(RunError::Run)?;
        frame_out.truncate(result.size);
        let verdict = match (self.hook(), result.action) {
            (Hook::Xdp, action) => XdpAction::try_from(action)?,
            (_, TCX_NEXT) => XdpAction::Pass,
            (_, TCX_DROP) => XdpAction::Drop,
            (_, other) => return Err(RunError::Action(other)),
        };
        Ok(Outcome { verdict, trace: self.trace()?, frame_out })
    }

    /// Sets the time of a program that has [`LoadSpec::has_test_clock`](crate::load::LoadSpec::has_test_clock), and of its recorder.
    pub fn set_clock(&self, time: Duration) -> Result<(), RunError> {
        self.prepare_trace(time.as_nanos() as u64)
    }

    /// Runs one frame as a live packet of interface `ingress`. Returns the verdict and the frame as the program left it.
    pub fn run_live(&self, frame: &[u8], ingress: u32) -> Result<(XdpAction, Vec<u8>), RunError> {
        let mut frame_out = vec![0; frame.len() + HEADROOM];
        let result = test_run_as(Layout::Plain, self.program_fd(), frame, &mut frame_out, 1, Some(ingress))
            .map_err(RunError::Run)?;
        frame_out.truncate(result.size);
        Ok((XdpAction::try_from(result.action)?, frame_out))
    }

    /// Runs one frame as if it arrived on interface `ingress`. The first `metadata` bytes are XDP metadata.
    /// The frame counts as live unless `ingress` is 1.
    pub fn run_behind_metadata(
        &self,
        metadata: u32,
        bytes: &[u8],
        ingress: u32,
    ) -> Result<XdpAction, RunError> {
        let result = test_run_behind_metadata(self.program_fd(), metadata, bytes, ingress);
        XdpAction::try_from(result.map_err(RunError::Run)?.action)
    }

    /// Fills the node-local maps with `addresses` and the plan's control endpoints.
    pub fn set_surroundings(&self, plan: &NodePlan, addresses: &[IpAddr]) -> Result<(), crate::error::Error> {
        let local = NodeMaps {
            site: Site { addresses: addresses.iter().copied().collect(), ..Site::default() },
            ..NodeMaps::default()
        };
        let fd = |map| self.shared(map).expect("every program has the shared maps");
        local.write_addresses(fd(SharedMap::NodeAddresses))?;
        let peers = Peers { set: fd(SharedMap::Peers), ports: fd(SharedMap::PeerPorts) };
        local.write_peers(&peers, &plan.failsafe.control_endpoints)
    }

    fn prepare_trace(&self, now: u64) -> Result<(), RunError> {
        let empty = Trace { entry: u16::MAX, audited: u16::MAX, target: NO_TARGET, now, ..Trace::default() };
        bpf::update(self.map_fd("TRACE")?, &ONLY_KEY, bytemuck::bytes_of(&empty)).map_err(RunError::Trace)
    }

    fn trace(&self) -> Result<Trace, RunError> {
        let mut trace = Trace::default();
        bpf::lookup(self.map_fd("TRACE")?, &ONLY_KEY, bytemuck::bytes_of_mut(&mut trace))
            .map_err(RunError::Trace)?;
        Ok(trace)
    }
}

impl TryFrom<u32> for XdpAction {
    type Error = RunError;

    fn try_from(value: u32) -> Result<Self, RunError> {
        Ok(match value {
            0 => XdpAction::Aborted,
            1 => XdpAction::Drop,
            2 => XdpAction::Pass,
            3 => XdpAction::Tx,
            4 => XdpAction::Redirect,
            other => return Err(RunError::Action(other)),
        })
    }
}
