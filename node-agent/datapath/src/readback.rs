//! Reads the kernel's state back and compares it with the plan, as the evidence for reporting the plan as programmed.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd};

use sluice_abi::{ControlPeer, failsafe_bit};
use sluice_plan::{Hash, NodePlan};

use crate::addresses::control_peer;
use crate::bpf;
use crate::error::{Context, Mismatch, Result};
use crate::load::CaptureParts;
use crate::map_snapshot::MapSnapshot;
use crate::object::CAPTURE_MAPS;
use crate::pinned_maps::{PinnedMaps, map_id};
use crate::program::Program;

/// The result of a successful read-back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadBack {
    /// Hash of the plan as rebuilt from the kernel's bytes.
    pub plan_hash: Hash,
    pub program_tag: [u8; 8],
}

/// Reads `program` and compares it with `expected`. The inner error describes the first difference.
pub fn read_back(
    program: &Program,
    plan: &NodePlan,
    expected: &MapSnapshot,
    tag: [u8; 8],
    shared: &PinnedMaps,
    capture: Option<&CaptureParts>,
) -> Result<std::result::Result<ReadBack, Mismatch>> {
    let found = MapSnapshot::read(program).context(|| "reading the tables back".into())?;
    let (peers, ports) = (read_peers(shared.peers.set.as_fd())?, shared.peers.ports()?);
    let known = |peer: ControlPeer| peers.contains(&peer) && ports & failsafe_bit(peer.port.into()) != 0;
    let rebuilt = found.plan(plan, |endpoint| known(control_peer(endpoint)));
    let read = ReadBack { plan_hash: rebuilt.hash(), program_tag: program.tag() };
    let wanted = plan.hash();
    let mismatch = other_map(program, shared, capture)?
        .or_else(|| found.difference(expected))
        .or_else(|| (program.tag() != tag).then(|| tags(program.tag(), tag)))
        .or_else(|| (rebuilt.failsafe != plan.failsafe).then_some(Mismatch::ControlEndpoints))
        .or_else(|| {
            let found = read.plan_hash;
            (found != wanted).then_some(Mismatch::PlanHash { found, expected: wanted })
        });
    Ok(mismatch.map_or(Ok(read), Err))
}

/// Finds a map that the program uses but the read-back does not cover. Unused maps are allowed, because
/// specialisation removes the code that a plan does not need.
fn other_map(
    program: &Program,
    shared: &PinnedMaps,
    capture: Option<&CaptureParts>,
) -> Result<Option<Mismatch>> {
    let mut known = shared.ids()?;
    for name in program.map_names() {
        known.insert(map_id(program.map(name), name)?);
    }
    if let Some(capture) = capture {
        for name in CAPTURE_MAPS {
            known.insert(map_id(capture.map(name), name)?);
        }
    }
    let other = program.map_ids().iter().find(|id| !known.contains(id));
    Ok(other.map(|id| Mismatch::OtherMap { id: *id }))
}

pub fn read_peers(map: BorrowedFd<'_>) -> Result<BTreeSet<ControlPeer>> {
    let elements = bpf::read_all(map).context(|| "reading the control peers".into())?;
    Ok(elements.iter().map(|(key, _)| bytemuck::pod_read_unaligned(key)).collect())
}

fn tags(found: [u8; 8], expected: [u8; 8]) -> Mismatch {
    Mismatch::Tag { found: hex::encode(found), expected: hex::encode(expected) }
}
