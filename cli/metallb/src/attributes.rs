//! Derives a peer's route attributes. MetalLB sets them for each pool, and Sluice for each peer.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::advertisement::Advertisement;
use crate::peer::Peer;
use crate::pool::Pool;

const MAX_COMMUNITIES: usize = 32;
const ON_THE_ROUTER: &str = "set it by prefix in the router's import policy before you apply the peer";

/// Adds the communities and the local preference to the peer's `spec`.
pub fn add(spec: &mut Value, peer: &Peer, all_advertisements: &[Advertisement], pools: &[Pool]) {
    let mut advertisements = Vec::new();
    let mut announced_pools = BTreeSet::<usize>::new();
    for advertisement in all_advertisements {
        if advertisement.reaches(peer) && !advertisement.pools.is_empty() {
            advertisements.push(advertisement);
            announced_pools.extend(&advertisement.pools);
        }
    }
    spec["communities"] = communities(peer, &advertisements, pools, announced_pools.len());
    spec["localPreference"] = json!(local_preference(peer, &advertisements));

    let mut ranges = announced_pools.iter().flat_map(|&index| &pools[index].addresses);
    let has_other_family = ranges.any(|range| range.first.is_ipv4() != peer.address.is_ipv4());
    if has_other_family && !peer.has_explicit_families {
        peer.object.note(
            "cidrs",
            "Sluice offers both IP families in one session, which MetalLB does only in some versions and modes",
            "write [0.0.0.0/0] or [\"::/0\"] to announce one family",
        );
    }
}

/// Keeps the communities that all of the peer's pools have. Another pool's community could make the router discard a route.
fn communities(peer: &Peer, advertisements: &[&Advertisement], pools: &[Pool], pool_count: usize) -> Value {
    let mut pools_by_community: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
    for advertisement in advertisements {
        for community in &advertisement.communities {
            pools_by_community
                .entry(community.as_str())
                .or_default()
                .extend(advertisement.pools.iter().copied());
        }
    }

    let mut common = Vec::new();
    for (community, indexes) in pools_by_community {
        if indexes.len() == pool_count {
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

/// Returns the preference on which all advertisements agree. Adds a note instead if the peer cannot have it.
fn local_preference(peer: &Peer, advertisements: &[&Advertisement]) -> Option<u32> {
    let preference = advertisements.iter().find_map(|advertisement| advertisement.local_preference)?;
    let cause = if peer.spec["asn"] != peer.spec["localAsn"] {
        "BGP sends it only within one AS"
    } else if advertisements.iter().any(|advertisement| advertisement.local_preference != Some(preference)) {
        "it differs between the peer's advertisements"
    } else {
        return Some(preference);
    };
    peer.object.note("localPreference", &format!("localPref was left out because {cause}"), ON_THE_ROUTER);
    None
}
