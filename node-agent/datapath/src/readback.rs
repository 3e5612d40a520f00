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
    let snapshot = MapSnapshot::read(program).context(|| "reading the tables back".into())?;
    let peers = read_peers(shared.peers.set.as_fd())?;
    let port_bits = shared.peers.ports()?;
    let is_allowed =
        |peer: ControlPeer| peers.contains(&peer) && port_bits & failsafe_bit(peer.port.into()) != 0;
    let rebuilt = snapshot.plan(plan, |endpoint| is_allowed(control_peer(endpoint)));

    if let Some(mismatch) = other_map(program, shared, capture)? {
        return Ok(Err(mismatch));
    }
    if let Some(mismatch) = snapshot.difference(expected) {
        return Ok(Err(mismatch));
    }
    if program.tag() != tag {
        return Ok(Err(Mismatch::Tag { actual: hex::encode(program.tag()), expected: hex::encode(tag) }));
    }
    if rebuilt.failsafe != plan.failsafe {
        return Ok(Err(Mismatch::ControlEndpoints));
    }
    let rebuilt_hash = rebuilt.hash();
    let planned_hash = plan.hash();
    if rebuilt_hash != planned_hash {
        return Ok(Err(Mismatch::PlanHash { actual: rebuilt_hash, expected: planned_hash }));
    }
    Ok(Ok(ReadBack { plan_hash: rebuilt_hash, program_tag: program.tag() }))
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
