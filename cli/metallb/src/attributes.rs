//! Derives a peer's route attributes. MetalLB sets them for each pool, and Sluice for each peer.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::advertisement::Advertisement;
use crate::peer::Peer;
use crate::pool::Pool;

const MAX_COMMUNITIES: usize = 32;
const ON_THE_ROUTER: &str = "set it by prefix in the router's import policy before you apply the peer";

pub fn add(spec: &mut Value, peer: &Peer, advertisements: &[Advertisement], pools: &[Pool]) {
    let is_used = |one: &&Advertisement| one.reaches(peer) && !one.pools.is_empty();
    let own: Vec<_> = advertisements.iter().filter(is_used).collect();
    let reached: BTreeSet<usize> = own.iter().flat_map(|one| one.pools.iter().copied()).collect();
    spec["communities"] = communities(peer, &own, pools, reached.len());
    spec["localPreference"] = json!(local_preference(peer, &own));
    let mut entries = reached.iter().flat_map(|&index| &pools[index].addresses);
    if !peer.has_explicit_families && entries.any(|entry| entry.first.is_ipv4() != peer.address.is_ipv4()) {
        peer.object.note(
            "cidrs",
            "Sluice offers both IP families in one session, which MetalLB does only in some versions and modes",
            "write [0.0.0.0/0] or [\"::/0\"] to announce one family",
        );
    }
}

/// Keeps the communities that all `reached` pools have. Another pool's community could make the router discard a route.
fn communities(peer: &Peer, own: &[&Advertisement], pools: &[Pool], reached: usize) -> Value {
    let mut holders: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
    for one in own {
        for community in &one.communities {
            holders.entry(community.as_str()).or_default().extend(one.pools.iter().copied());
        }
    }
    let mut common = Vec::new();
    for (community, indexes) in holders {
        if indexes.len() == reached {
            common.push(community);
            continue;
        }
        let names: Vec<_> = indexes.iter().map(|&index| pools[index].object.name.as_str()).collect();
        let difference = format!(
            "{community} was left out because only some of the peer's pools have it ({}), so their routes may \
             spread further",
            names.join(", ")
        );
        peer.object.note("communities", &difference, ON_THE_ROUTER);
    }
    json!(peer.object.at_most(MAX_COMMUNITIES, "communities", common))
}

fn local_preference(peer: &Peer, own: &[&Advertisement]) -> Option<u32> {
    let first = own.iter().find_map(|one| one.local_preference)?;
    let cause = if peer.spec["asn"] != peer.spec["localAsn"] {
        "BGP sends it only within one AS"
    } else if own.iter().any(|one| one.local_preference != Some(first)) {
        "it differs between the peer's advertisements"
    } else {
        return Some(first);
    };
    peer.object.note("localPreference", &format!("localPref was left out because {cause}"), ON_THE_ROUTER);
    None
}
