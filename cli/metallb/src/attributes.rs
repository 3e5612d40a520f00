//! Derives a peer's route attributes. MetalLB sets them for each pool, and Sluice for each peer.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::advertisement::Advertisement;
use crate::peer::Peer;
use crate::pool::Pool;

const MAX_COMMUNITIES: usize = 32;
const ON_THE_ROUTER: &str = "set it by prefix in the router's import policy before you apply the peer";

pub fn add(spec: &mut Value, peer: &Peer, advertisements: &[Advertisement], pools: &[Pool]) {
    let is_used = |one: &&Advertisement| one.reaches(peer) && pools.iter().any(|pool| one.covers(pool));
    let own: Vec<_> = advertisements.iter().filter(is_used).collect();
    let pools: Vec<_> = pools.iter().filter(|pool| own.iter().any(|one| one.covers(pool))).collect();
    spec["communities"] = communities(peer, &own, &pools);
    spec["localPreference"] = json!(local_preference(peer, &own));
    let mut entries = pools.iter().flat_map(|pool| &pool.addresses);
    if !peer.has_explicit_families && entries.any(|entry| entry.first.is_ipv4() != peer.address.is_ipv4()) {
        peer.object.note(
            "cidrs",
            "Sluice offers both IP families in one session, which MetalLB does only in some versions and modes",
            "write [0.0.0.0/0] or [\"::/0\"] to announce one family",
        );
    }
}

/// Keeps the communities that all pools have. Another pool's community could make the router discard a route.
fn communities(peer: &Peer, own: &[&Advertisement], pools: &[&Pool]) -> Value {
    let mut communities: BTreeSet<_> = own.iter().flat_map(|one| &one.communities).collect();
    communities.retain(|community| {
        let has_it = |pool: &&&Pool| own.iter().any(|one| one.covers(pool) && one.communities.contains(community));
        let names: Vec<_> = pools.iter().filter(has_it).map(|pool| pool.object.name.as_str()).collect();
        if names.len() < pools.len() {
            let difference = format!(
                "{community} was left out because only some of the peer's pools have it ({}), so their routes may \
                 spread further",
                names.join(", ")
            );
            peer.object.note("communities", &difference, ON_THE_ROUTER);
        }
        names.len() == pools.len()
    });
    json!(peer.object.at_most(MAX_COMMUNITIES, "communities", communities))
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
