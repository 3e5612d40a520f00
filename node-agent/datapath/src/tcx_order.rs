//! Sluice's position in a tcx chain.
//!
//! Any program can end the chain, as those of CNIs do, and later programs then never see the packet. Sluice therefore runs
//! first: the mark program, then the filter program, then all others. Neither ends the chain for a packet that passes.

use std::os::fd::BorrowedFd;

use crate::bpf;

/// Returns whether another program runs before the tcx link `link`, not counting that of the link `allowed`.
///
/// XDP links and detached links are in no chain, so they are never displaced.
pub fn is_displaced(link: BorrowedFd<'_>, allowed: Option<BorrowedFd<'_>>) -> bool {
    let Ok(info) = bpf::link_info(link) else { return false };
    if info.kind != bpf::LINK_TYPE_TCX {
        return false;
    }
    let allowed_id = allowed.and_then(|link| bpf::link_info(link).ok()).map(|info| info.program_id);
    let chain = bpf::tcx_programs(info.ifindex, info.attach_type).unwrap_or_default();
    let position = chain.iter().position(|id| *id == info.program_id);
    position.is_some_and(|position| chain[..position].iter().any(|id| Some(*id) != allowed_id))
}
