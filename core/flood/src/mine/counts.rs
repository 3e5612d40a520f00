//! Frequencies and other statistics of a group of packets.

use std::cmp::Reverse;
use std::net::IpAddr;

use crate::mine::field::Field;
use crate::mine::packet::Packet;

/// [`span`] ignores one in this many values at each end.
const OUTLIER_ONE_IN: usize = 200;

pub(crate) fn count_where(packets: &[&Packet], holds: impl Fn(&Packet) -> bool) -> usize {
    packets.iter().filter(|packet| holds(packet)).count()
}

/// Whether the predicate holds for more than half of the packets.
pub(crate) fn holds_for_most(packets: &[&Packet], holds: impl Fn(&Packet) -> bool) -> bool {
    count_where(packets, holds) * 2 > packets.len()
}

/// Counts equal items. The most frequent come first, and ties are in the order of the items.
pub(crate) fn ranked<T: Ord + Copy>(items: impl Iterator<Item = T>) -> Vec<(T, usize)> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    let mut counts: Vec<_> = items.chunk_by(|a, b| a == b).map(|run| (run[0], run.len())).collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts
}

/// Returns each value of the field with its count, the most frequent first.
pub(crate) fn values(packets: &[&Packet], field: Field) -> Vec<(u32, usize)> {
    ranked(packets.iter().filter_map(|packet| field.read(packet)))
}

/// Returns each source with its number of packets, the busiest first.
pub(crate) fn sources(packets: &[&Packet]) -> Vec<(IpAddr, usize)> {
    ranked(packets.iter().map(|packet| packet.source))
}

/// Returns the number of packets of each flow, the largest first.
pub(crate) fn flow_sizes(packets: &[&Packet]) -> Vec<usize> {
    let flow = |packet: &&Packet| {
        (Field::SourcePort.read(packet), Field::DestinationPort.read(packet), packet.source)
    };
    ranked(packets.iter().map(flow)).into_iter().map(|(_, count)| count).collect()
}

/// Returns the only value that can be in a majority, and its count. This is the Boyer-Moore vote, which needs no sorting.
pub(crate) fn majority(packets: &[&Packet], field: Field) -> Option<(u32, usize)> {
    let mut leader = None;
    let mut lead = 0;
    for value in packets.iter().map(|packet| field.read(packet)) {
        if lead == 0 {
            leader = value;
        }
        lead += if value == leader { 1 } else { -1 };
    }
    let leader = leader?;
    Some((leader, count_where(packets, |packet| field.read(packet) == Some(leader))))
}

/// Returns the lowest and the highest value, ignoring the outliers at each end.
pub(crate) fn span(packets: &[&Packet], field: Field) -> Option<(u32, u32)> {
    let mut values: Vec<u32> = packets.iter().filter_map(|packet| field.read(packet)).collect();
    values.sort_unstable();
    let outliers = values.len() / OUTLIER_ONE_IN;
    Some((*values.get(outliers)?, values[values.len() - 1 - outliers]))
}

/// Returns `part / whole`, or 0 if `whole` is 0.
pub(crate) fn share(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}
