//! Runs BIRD as the nodes' BGP router.

use sluice_testkit::bird::Bird;
use sluice_testkit::netns::Netns;

use crate::cluster::address;

/// The router has AS 64512, uses BFD, and spreads connections over all nodes that announce a VIP.
///
/// By default BIRD would reject a node for a minute or more after each failure, as the guide and the peer's status say.
pub fn start(router: &Netns, nodes: &[&str]) -> Bird {
    let session = |node: &&str| {
        let neighbour = address(node);
        format!(
            "protocol bgp {{ local as 64512; neighbor {neighbour} as 64513; passive; error wait time 1, 1; bfd on; ipv4 {{ import all; export none; }}; }}"
        )
    };
    let common = "protocol device {} protocol bfd {} protocol kernel { merge paths; ipv4 { export all; }; }";
    router.sysctl("net.ipv4.fib_multipath_hash_policy", "1").unwrap();
    let sessions: String = nodes.iter().map(session).collect();
    Bird::start(router, &format!("{common}{sessions}")).unwrap()
}
