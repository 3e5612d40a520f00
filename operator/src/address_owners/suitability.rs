//! Judges from a node's report how well it can serve some addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_balance::attraction::Rank;
use sluice_balance::leader::Suitability;
use sluice_proto::v1::OfferRank;
use sluice_status::NodeState;

/// Returns `None` while the node's agent restarts, or has yet to report.
pub fn suitability(
    node: &NodeState,
    addresses: &BTreeSet<IpAddr>,
    is_out_of_service: bool,
    is_alive: bool,
) -> Option<Suitability> {
    if !is_alive {
        return Some(Suitability::Failed);
    }
    let Some(offers) = &node.offers else {
        return is_out_of_service.then_some(Suitability::Unfit);
    };
    let rank = |address: &IpAddr| {
        Some(match offers.get_ranks(&address.to_string())? {
            OfferRank::Normal => Rank::Normal,
            OfferRank::HeldBack => Rank::HeldBack,
            OfferRank::LastResort => Rank::LastResort,
        })
    };
    let reported = addresses.iter().map(|address| Suitability::of(rank(address), is_out_of_service)).min()?;
    if node.connected {
        return Some(reported);
    }
    // A node without an agent keeps its addresses unless it was about to leave.
    (reported < Suitability::Joining).then_some(Suitability::Unfit)
}
