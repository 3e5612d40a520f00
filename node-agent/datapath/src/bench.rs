//! Measures a program's per-packet cost relative to an empty program.
//!
//! Every run uses the same frame. A wrapper restores the frame before it calls the program, which would otherwise see its own
//! changes from the previous run.

mod assembly;
mod foreign;
mod live;
mod sampler;

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use sluice_abi::MapShape;
use sluice_plan::Hook;

use crate::bpf;
use crate::load::{LoadError, Loaded};
use crate::load::{ProgramKind, ProgramRequest, load_program, prepared_btf, test_run};
use crate::test_run::{RunError, XdpAction};

pub use foreign::Foreign;
pub use live::{FrameAction, Generator, attach, pass};
pub use sampler::Sampler;

/// Values of `enum bpf_map_type`.
const ARRAY: u32 = 2;
const PROG_ARRAY: u32 = 3;

/// Bytes of a frame that a wrapper restores. The program under test must not change any others.
pub const RESTORED: usize = 64;
/// The minimum frame length. A wrapper keeps its flow counter after the restored bytes.
pub const SHORTEST: usize = RESTORED + 8;

/// The flows that a measurement's frames belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Flows {
    One,
    /// Each run has a different IPv4 source address and source port. The frame must have no VLAN tags or IP
    /// options.
    Many,
    /// Like `Many`, with unicast sources that also differ from those of earlier runs.
    Forged,
    /// Each run picks one of these flows pseudo-randomly. The frame must be as for `Many`.
    Some(Vec<Flow>),
    /// Each run picks one of these IPv6 source addresses pseudo-randomly.
    SomeV6(Vec<[u8; 16]>),
}

/// The fields that a wrapper writes into a frame.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, bytemuck::Pod, bytemuck::Zeroable)]
pub struct Flow {
    pub source: [u8; 4],
    /// Both ports are in network byte order.
    pub source_port: [u8; 2],
    pub destination_port: [u8; 2],
}

/// A program that can be repeated.
#[derive(Debug)]
pub struct Repeatable {
    program: OwnedFd,
    /// The wrapper's tail call map. The kernel empties a program array when its last descriptor is closed.
    _chain: Option<OwnedFd>,
    is_tc: bool,
}

/// The file descriptors of a wrapper's maps.
struct Maps {
    chain: i32,
    flows: Option<i32>,
}

impl Repeatable {
    /// Loads a program that only drops packets. Costs are measured relative to it.
    pub fn empty() -> Result<Repeatable, LoadError> {
        Ok(Repeatable { program: load(&assembly::empty())?, _chain: None, is_tc: false })
    }

    /// The flow recorder for this program's table. It changes no frame, so it needs no wrapper. Its action is always Pass.
    pub fn flow_recorder(loaded: &Loaded) -> Result<Repeatable, LoadError> {
        Ok(Repeatable { program: loaded.flow_recorder()?, _chain: None, is_tc: true })
    }

    pub fn program_fd(&self) -> BorrowedFd<'_> {
        self.program.as_fd()
    }

    /// Restores `frame`, varies its flow if asked to, and calls the program.
    pub fn wrapped(program: BorrowedFd<'_>, frame: &[u8], flows: &Flows) -> Result<Repeatable, LoadError> {
        wrap(program, frame, flows)
    }

    /// The empty program in the same wrapper.
    pub fn wrapped_empty(frame: &[u8], flows: &Flows) -> Result<Repeatable, LoadError> {
        wrap(Repeatable::empty()?.program.as_fd(), frame, flows)
    }

    /// Runs `frame` `repeat` times as if it arrived on interface `ingress` of this network namespace, and
    /// returns the last action. The program treats the frame as live traffic unless `ingress` is 1.
    pub fn run(&self, frame: &[u8], repeat: u32, ingress: u32) -> Result<XdpAction, RunError> {
        if self.is_tc {
            return test_run(self.program.as_fd(), frame, &mut [], repeat, None)
                .map(|_| XdpAction::Pass)
                .map_err(RunError::Run);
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

fn repeat_run(
    program: BorrowedFd<'_>,
    frame: &[u8],
    repeat: u32,
    ingress: u32,
) -> Result<XdpAction, RunError> {
    let result = test_run(program, frame, &mut [], repeat, Some(ingress)).map_err(RunError::Run)?;
    XdpAction::try_from(result.action)
}

fn wrap(program: BorrowedFd<'_>, frame: &[u8], flows: &Flows) -> Result<Repeatable, LoadError> {
    if frame.len() < SHORTEST {
        let problem = format!("{} bytes, at least {SHORTEST} are needed", frame.len());
        return Err(LoadError::Object(format!("frame to restore: {problem}")));
    }
    let chain = new_map("chain", PROG_ARRAY, 4, 1)?;
    let failed = |source| LoadError::Map { name: "chain".into(), action: "write", source };
    bpf::update(chain.as_fd(), &0u32.to_ne_bytes(), &program.as_raw_fd().to_ne_bytes()).map_err(failed)?;
    let table = match flows {
        Flows::Some(flows) => Some(new_array("flows", bytemuck::cast_slice(flows), size_of::<Flow>())?),
        Flows::SomeV6(sources) => Some(new_array("flows", sources.as_flattened(), size_of::<[u8; 16]>())?),
        Flows::Forged => Some(new_array("number", &[0; 8], 8)?),
        Flows::One | Flows::Many => None,
    };
    let maps = Maps {
        chain: chain.as_fd().as_raw_fd(),
        flows: table.as_ref().map(|table| table.as_fd().as_raw_fd()),
    };
    let wrapper = load(&assembly::wrapper(frame, flows, &maps))?;
    Ok(Repeatable { program: wrapper, _chain: Some(chain), is_tc: false })
}

fn new_map(name: &str, kind: u32, value: usize, entries: u32) -> Result<OwnedFd, LoadError> {
    let shape = MapShape { kind, key: 4, value: value as u32, entries, flags: 0, inner: None };
    bpf::create_map(name, &shape).map_err(|source| LoadError::Map {
        name: name.into(),
        action: "create",
        source,
    })
}

/// Creates an array with these elements.
fn new_array(name: &str, values: &[u8], value_size: usize) -> Result<OwnedFd, LoadError> {
    let count = (values.len() / value_size) as u32;
    let (map, keys) = (new_map(name, ARRAY, value_size, count)?, Vec::from_iter(0..count));
    let filled = bpf::update_batch(map.as_fd(), bytemuck::cast_slice(&keys), values, count);
    filled.map_err(|source| LoadError::Map { name: name.into(), action: "fill", source })?;
    Ok(map)
}

fn load(instructions: &[aya_obj::generated::bpf_insn]) -> Result<OwnedFd, LoadError> {
    let request = ProgramRequest {
        kind: ProgramKind::Xdp,
        name: "measure",
        instructions,
        license: c"Dual MIT/GPL",
        btf: prepared_btf(Hook::Xdp)?,
        functions: &[],
        function_size: 0,
    };
    load_program(&request).map_err(|(source, log)| LoadError::Program { source, log })
}
