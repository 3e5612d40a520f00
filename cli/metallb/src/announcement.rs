//! Derives a pool's nodes, interfaces, peers and layer 2 setting from its advertisements.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::advertisement::Advertisement;
use crate::exclusion::{self, Exclusion};
use crate::field::Field;
use crate::object::Object;
use crate::peer::Peer;
use crate::pool::Pool;
use crate::selector::Selector;

const MAX_PEERS: usize = 16;
const MAX_INTERFACES: usize = 64;

/// Adds these settings to the pool's `spec`. `advertisements` are those that cover the pool.
pub fn add(
    spec: &mut Value,
    pool: &Pool,
    advertisements: &[&Advertisement],
    peers: &[Peer],
    exclusion: &Exclusion,
) {
    spec["nodeSelector"] = nodes(pool.object, advertisements, exclusion);
    spec["interfaces"] = interfaces(pool.object, advertisements);
    spec["bgp"] = bgp(pool.object, advertisements, peers);
    spec["layer2"] = layer2(pool.object, advertisements, spec["bgp"]["enabled"] == true);
    // MetalLB announces no Service without endpoints.
    spec["withoutEndpoints"] = json!("Withdraw");
}

/// Returns the pool's `layer2` field, or null for Sluice's default. `is_routed` means that the pool also uses BGP.
///
/// MetalLB answers ARP and NDP for any address. A routed pool keeps Sluice's narrower default, because its nodes are often on
/// several LANs, which would each elect an owner.
fn layer2(pool: &Object, advertisements: &[&Advertisement], is_routed: bool) -> Value {
    let is_enabled = advertisements.iter().any(|advertisement| !advertisement.is_bgp);
    let uses_all_interfaces = advertisements
        .iter()
        .any(|advertisement| !advertisement.is_bgp && advertisement.interfaces.is_empty());
    if is_routed && uses_all_interfaces {
        pool.note(
            "layer2",
            "the pool also uses BGP, so Sluice answers ARP and NDP only for its addresses in a subnet of the nodes",
            "write layer2: {enabled: true} if hosts on the nodes' LAN ask for the others",
        );
        return Value::Null;
    }
    json!({"enabled": is_enabled})
}

/// Returns the pool's `nodeSelector`, or null for Sluice's default.
fn nodes(pool: &Object, advertisements: &[&Advertisement], exclusion: &Exclusion) -> Value {
    let field = Field { path: "nodeSelector".to_owned(), ..pool.root() };
    let selectors: Vec<_> = advertisements.iter().map(|advertisement| advertisement.nodes.clone()).collect();
    let joined = Selector::any_of(&selectors, &field);
    if selectors.iter().any(|selector| *selector != joined) {
        field.note(
            "the advertisements select different nodes, but each of the pool's nodes now uses all its interfaces and peers",
            "narrow the nodeSelector of the pool or of the peers if that is too wide",
        );
    }
    if exclusion.is_ignored() {
        // Even an empty selector replaces the default, which skips the excluded nodes.
        return joined.to_json();
    }
    if joined.is_everything() { Value::Null } else { joined.without_label(exclusion::LABEL).to_json() }
}

/// Returns the pool's `interfaces`, or null for Sluice's default.
fn interfaces(pool: &Object, advertisements: &[&Advertisement]) -> Value {
    let names: BTreeSet<_> =
        advertisements.iter().flat_map(|advertisement| &advertisement.interfaces).collect();
    let names = pool.at_most(MAX_INTERFACES, "interfaces", names);
    if names.is_empty() {
        pool.note(
            "interfaces",
            "MetalLB uses all interfaces, and Sluice by default only those with a default route or towards a BGP peer",
            "set the pool's interfaces if its traffic arrives on others",
        );
        return Value::Null;
    }

    if advertisements.iter().all(|advertisement| !advertisement.interfaces.is_empty()) {
        return json!({"names": names});
    }
    pool.note(
        "interfaces",
        "only some advertisements name interfaces, so Sluice also receives traffic and answers ARP and NDP on those \
         with a default route",
        "list exactly the interfaces on which the pool's traffic arrives",
    );
    json!({"names": names, "defaultRoute": true})
}

/// Returns the pool's `bgp` field. It names the peers where possible, so that XdpBgpPeers that MetalLB never had do not
/// receive the pool.
fn bgp(pool: &Object, advertisements: &[&Advertisement], peers: &[Peer]) -> Value {
    let is_reached = |peer: &&Peer| advertisements.iter().any(|advertisement| advertisement.reaches(peer));
    let names: Vec<_> = peers.iter().filter(is_reached).map(|peer| peer.object.new_name()).collect();
    if names.is_empty() {
        if advertisements.iter().any(|advertisement| advertisement.is_bgp) {
            pool.note(
                "bgp",
                "none of the pool's peers was imported, so BGP is off",
                "add a peer, and enable bgp",
            );
        }
        return json!({"enabled": false});
    }
    if names.len() > MAX_PEERS && names.len() == peers.len() {
        let difference = format!("a pool can name {MAX_PEERS} peers, so this one goes to every XdpBgpPeer");
        pool.note("bgp.peers", &difference, "set cidrs in any other XdpBgpPeers");
        return json!({"enabled": true});
    }
    json!({"enabled": true, "peers": pool.at_most(MAX_PEERS, "bgp.peers", names)})
}
