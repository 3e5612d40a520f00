//! Drops the TCP segments of unknown connections. A segment counts if the node has not answered it.

use crate::standby::armed::Armed;
use crate::standby::case::Case;
use crate::standby::signs::Sign;

/// A server may answer by a path that the node does not record, so the node must have sent from the attacked address.
pub fn propose(case: &Case) -> Option<Armed> {
    let mut samples = case.proposal.samples.iter();
    samples
        .any(|sample| sample.flow.is_none() || case.known.signs.has(Sign::Sends(sample.packet.destination())))
        .then(|| case.rule())
}
