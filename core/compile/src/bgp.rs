//! Adds BGP peers to a plan, and keeps filters from dropping their sessions.

use sluice_plan::protocol::UDP;
use sluice_plan::{BgpPart, ControlEndpoint, Failsafe, FailsafeEntry};
use sluice_policy::BgpPeer;

/// The failsafe has a built-in exception only for single-hop BFD.
const MULTIHOP_BFD: FailsafeEntry = FailsafeEntry::open(4784, UDP);

pub fn parts(peers: &[&BgpPeer]) -> Vec<BgpPart> {
    let part = |BgpPeer { object, settings, options, .. }: &BgpPeer| BgpPart {
        name: object.name.clone(),
        uid: object.uid.clone(),
        generation: object.generation,
        settings: settings.clone(),
        options: options.clone(),
    };
    let mut parts: Vec<BgpPart> = peers.iter().copied().map(part).collect();
    parts.sort_by(|left, right| left.name.cmp(&right.name));
    parts
}

/// Returns the failsafe with each peer as a control endpoint.
///
/// Multihop BFD takes one of the failsafe's ports, unless the fleet already lists that port or has used them all.
pub fn failsafe(mut failsafe: Failsafe, peers: &[BgpPart]) -> Failsafe {
    let mut bfd = MULTIHOP_BFD;
    for settings in peers.iter().map(|peer| &peer.settings) {
        let endpoint = ControlEndpoint { address: settings.address.ip(), port: settings.address.port() };
        if settings.multihop && settings.bfd.is_some() {
            bfd.sources.push(endpoint.address.into());
        }
        if !failsafe.control_endpoints.contains(&endpoint) {
            failsafe.control_endpoints.push(endpoint);
        }
    }
    if !bfd.sources.is_empty() {
        failsafe.add_port(bfd);
    }
    failsafe
}
