//! Renders the status of an XdpBgpPeer.

use sluice_crds::{BgpSessionStatus, Condition, XdpBgpPeerStatus};
use sluice_proto::v1::BgpSession;

use super::conditions::Conditions;
use super::summary::node_summary;
use crate::input::StatusInput;
use crate::progress::NodeCounts;

pub fn peer_status(
    input: &StatusInput,
    sessions: &[BgpSession],
    counts: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpBgpPeerStatus {
    let session = |session: &BgpSession| BgpSessionStatus {
        node: session.node.clone(),
        established: session.is_established,
        announced: session.announced,
        unannounced: session.unannounced,
    };
    XdpBgpPeerStatus {
        observed_generation: Some(input.generation),
        conditions: Conditions::new(previous, input.generation, now).of_policy(input, counts),
        nodes: Some(node_summary(counts)),
        sessions: sessions.iter().map(session).collect(),
    }
}
