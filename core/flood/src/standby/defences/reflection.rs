//! Drops the UDP replies that nobody asked for, and then their later fragments. A reply counts if it is amplified or has no receiver.

use super::no_receiver::find_receivers;
use crate::mine::is_amplified;
use crate::standby::armed::Armed;
use crate::standby::case::Case;
use crate::standby::rule::Traffic;

pub fn propose(case: &mut Case) -> Option<Armed> {
    let (received, _) = find_receivers(case, |packet| !is_amplified(packet), false)?;
    (received * 2 < case.proposal.samples.len()).then(|| case.rule())
}

/// Large one-way datagrams look the same, so fragments are dropped only beside their first parts.
pub fn propose_for_fragments(case: &Case) -> Option<Armed> {
    let mut others = case.armed.iter().filter(|other| other.rule.overlaps(&case.proposal.rule.target));
    others
        .any(|other| matches!(other.rule.traffic, Traffic::Replies { .. } | Traffic::ClosedPorts { .. }))
        .then(|| case.rule())
}
