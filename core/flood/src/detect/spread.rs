//! Adds up a flood that no single node sees above the threshold.

use crate::detect::rate::Rate;
use crate::detect::suspect::AttackSample;
use crate::detect::targets::Target;
use crate::mine::{DNS_PORT, ranked};
use crate::tuning::TUNING;

/// Returns the number by which the nodes should divide their threshold for the target. `newest` are the last samples of its anomaly.
///
/// The nodes still judge their own samples, so a node that lies can only make the others more attentive.
pub(crate) fn divisor(target: &Target, newest: &[AttackSample], floor: Rate) -> Option<u32> {
    // The nodes can test the sources of DNS queries, even of those that they answer.
    let is_testable =
        |sample: &AttackSample| sample.is_unwanted() || sample.packet.destination_port() == Some(DNS_PORT);
    let passed = Vec::from_iter(newest.iter().filter(|sample| !sample.is_defended && is_testable(sample)));
    let (_, passed_at_busiest) = *ranked(passed.iter().map(|sample| &sample.witness)).first()?;

    let rate = target.affected_rate().scaled(passed.len() as f64 / newest.len() as f64);
    let is_flood = rate.exceeds(floor) && rate.packets_per_second > TUNING.surge_factor * target.surge();
    if !is_flood {
        return None;
    }
    // This estimates the number of nodes that share the flood.
    let sharing_nodes = passed.len() as f64 / passed_at_busiest as f64;
    Some((sharing_nodes / TUNING.second_vector_share) as u32)
}
