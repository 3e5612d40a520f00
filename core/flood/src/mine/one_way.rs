//! Finds the senders whose ordinary packets the node never answers. A rule cannot recognise their flows, so it must spare them by address.

use std::net::IpAddr;

use crate::mine::packet::Packet;
use crate::mine::{clients, counts};

/// The most sources that a rule spares.
pub(crate) const MAX_SPARED: usize = 32;
/// A port that answers nobody and has more senders than this belongs to a one-way service.
const FEW_PROBES: usize = 8;
/// A flow with this many packets is a stream.
const STREAM_PACKETS: usize = 3;
/// At a port that answers, silent packets below this share of the usual ones are mostly noise.
const MAX_NOISE_PERCENT: usize = 25;
/// The flood comes from the known senders if they have more than this share of its samples.
const MAX_FLOOD_PERCENT: usize = 25;

/// Returns the one-way senders that a rule must spare.
///
/// `usual` has the ordinary packets to the ports of a rule, and `flood` the samples that the rule is for. `expects_answers` says
/// that real senders get answers there.
///
/// Returns `None` if others like these senders must be expected, or if the flood comes from them.
pub(crate) fn senders(usual: &[&Packet], flood: &[&Packet], expects_answers: bool) -> Option<Vec<IpAddr>> {
    // Recurring sources at a port that had senders before are more of its senders.
    if !expects_answers && !usual.is_empty() && clients::has_recurring_senders(flood) {
        return None;
    }
    let silent: Vec<&Packet> = usual.iter().copied().filter(|packet| !packet.reaction.is_visible()).collect();
    let mut senders = counts::sources(&silent);
    if expects_answers && senders.len() > MAX_SPARED && silent.len() * 100 < usual.len() * MAX_NOISE_PERCENT {
        // Single packets are the noise of the internet.
        senders.retain(|(_, count)| *count >= STREAM_PACKETS);
    }
    let senders: Vec<IpAddr> = senders.into_iter().map(|(source, _)| source).collect();
    let max_senders = if expects_answers { MAX_SPARED } else { FEW_PROBES };
    if senders.len() > max_senders {
        return None;
    }
    let from_senders = counts::count_where(flood, |packet| senders.contains(&packet.source));
    if from_senders * 100 > flood.len() * MAX_FLOOD_PERCENT {
        return None;
    }
    Some(senders)
}
