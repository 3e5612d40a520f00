//! Measures a program's per-packet cost relative to an empty program.
//!
//! Every run uses the same frame. A wrapper restores the frame before it calls the program, which would otherwise see its own
//! changes from the previous run.

mod armed;
mod assembly;
mod flows;
mod foreign;
mod kernel;
mod live;
mod sampler;

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::bpf;
use crate::load::{LoadError, Loaded, load_private_mss_clamp, test_run};
use crate::root::Root;
use crate::test_run::{RunError, XdpAction};
use kernel::{load, new_array, new_map, repeat_run};

pub use armed::Arming;
pub use flows::{Flow, Flows, RESTORED, SHORTEST};
pub use foreign::Foreign;
pub use live::{FrameAction, Generator, attach, pass};
pub use sampler::Sampler;

/// The distance between the first frame numbers of two wrappers.
const NUMBERS_PER_WRAPPER: u64 = 1 << 25;

/// A program that can run many times on one frame.
#[derive(Debug)]
pub struct Repeatable {
    program: OwnedFd,
    /// The wrapper's tail call map. The kernel empties a program array when its last descriptor is closed.
    _chain: Option<OwnedFd>,
    _root: Option<Root>,
    is_tc: bool,
}

impl Repeatable {
    /// Loads a program that only drops packets. Costs are measured relative to it.
    pub fn empty() -> Result<Repeatable, LoadError> {
        Ok(Repeatable {
            program: load(assembly::always(XdpAction::Drop))?,
            _chain: None,
            _root: None,
            is_tc: false,
        })
    }

    /// The flow recorder for this program's table. It changes no frame, so it needs no wrapper. Its action is always Pass.
    pub fn flow_recorder(loaded: &Loaded) -> Result<Repeatable, LoadError> {
        Ok(Repeatable { program: loaded.flow_recorder()?, _chain: None, _root: None, is_tc: true })
    }

    /// A load balancer backend's program at tc egress. It changes only SYN-ACKs, so other frames need no wrapper.
    pub fn backend_egress() -> Result<Repeatable, LoadError> {
        Ok(Repeatable { program: load_private_mss_clamp()?, _chain: None, _root: None, is_tc: true })
    }

    pub fn program_fd(&self) -> BorrowedFd<'_> {
        self.program.as_fd()
    }

    /// Restores `frame`, varies its flow if asked to, and calls the program.
    pub fn wrapped(program: BorrowedFd<'_>, frame: &[u8], flows: &Flows) -> Result<Repeatable, LoadError> {
        wrap(program, frame, flows)
    }

    /// Like [`Repeatable::wrapped`], but calls the program through a root, as a driver does.
    pub fn wrapped_behind_root(
        program: BorrowedFd<'_>,
        frame: &[u8],
        flows: &Flows,
    ) -> crate::Result<Repeatable> {
        let root = Root::load(program)?;
        let wrapped = wrap(root.fd(), frame, flows)?;
        Ok(Repeatable { _root: Some(root), ..wrapped })
    }

    /// The empty program in the same wrapper.
    pub fn wrapped_empty(frame: &[u8], flows: &Flows) -> Result<Repeatable, LoadError> {
        wrap(Repeatable::empty()?.program.as_fd(), frame, flows)
    }

    /// Runs `frame` `repeat` times as if it arrived on interface `ingress` of this network namespace, and
    /// returns the last action. The program treats the frame as live traffic unless `ingress` is 1.
    pub fn run(&self, frame: &[u8], repeat: u32, ingress: u32) -> Result<XdpAction, RunError> {
        if self.is_tc {
            test_run(self.program.as_fd(), frame, &mut [], repeat, None).map_err(RunError::Run)?;
            return Ok(XdpAction::Pass);
        }
        repeat_run(self.program.as_fd(), frame, repeat, ingress)
    }
}

impl Loaded {
    /// Like [`Repeatable::run`], but without a wrapper. The program must not change the frame.
    pub fn repeat(&self, frame: &[u8], repeat: u32, ingress: u32) -> Result<XdpAction, RunError> {
        repeat_run(self.program_fd(), frame, repeat, ingress)
    }
}

fn wrap(program: BorrowedFd<'_>, frame: &[u8], flows: &Flows) -> Result<Repeatable, LoadError> {
    if frame.len() < SHORTEST {
        let problem = format!("{} bytes, at least {SHORTEST} are needed", frame.len());
        return Err(LoadError::Object(format!("frame to restore: {problem}")));
    }
    let chain = new_map("chain", bpf::MAP_TYPE_PROG_ARRAY, 4, 1)?;
    let failed = |source| LoadError::Map { name: "chain".into(), action: "write", source };
    bpf::update(chain.as_fd(), &0u32.to_ne_bytes(), &program.as_raw_fd().to_ne_bytes()).map_err(failed)?;
    let table = match flows {
        Flows::Some(flows) => Some(new_array("flows", bytemuck::cast_slice(flows), size_of::<Flow>())?),
        Flows::SomeV6(sources) => Some(new_array("flows", sources.as_flattened(), size_of::<[u8; 16]>())?),
        Flows::Forged | Flows::Valid | Flows::Chosen { .. } => {
            // Two wrappers of one program must not repeat each other's packets.
            static NEXT_START: AtomicU64 = AtomicU64::new(0);
            let start = NEXT_START.fetch_add(NUMBERS_PER_WRAPPER, Ordering::Relaxed);
            Some(new_array("number", &start.to_ne_bytes(), 8)?)
        }
        Flows::Random { seed, .. } => Some(new_array("number", &(seed << 48).to_ne_bytes(), 8)?),
        Flows::One | Flows::Many => None,
    };
    let table_fd = table.as_ref().map_or(-1, AsRawFd::as_raw_fd);
    let wrapper = load(assembly::wrapper(frame, flows, chain.as_raw_fd(), table_fd))?;
    Ok(Repeatable { program: wrapper, _chain: Some(chain), _root: None, is_tc: false })
}
