//! Runs BIRD as the nodes' BGP router.

use std::path::Path;

use sluice_e2e::harness::netns::Netns;
use sluice_e2e::harness::process::Process;

use crate::cluster::{NODES, address};

/// The router has AS 64512, uses BFD, and spreads connections over all nodes that announce a VIP.
///
/// By default BIRD would reject a node for a minute or more after each failure, as the guide and the peer's status say.
pub fn start(router: &Netns, directory: &Path) -> Process {
    let session = |node| {
        let neighbour = address(node);
        format!(
            "protocol bgp {{ local as 64512; neighbor {neighbour} as 64513; passive; error wait time 1, 1; bfd on; ipv4 {{ import all; export none; }}; }}"
        )
    };
    let common = "protocol device {} protocol bfd {} protocol kernel { merge paths; ipv4 { export all; }; }";
    let file = directory.join("bird.conf");
    std::fs::write(&file, common.to_owned() + &NODES.map(session).concat()).unwrap();
    router.sysctl("net.ipv4.fib_multipath_hash_policy", "1").unwrap();
    let mut bird = router.command("bird");
    bird.arg("-d").arg("-c").arg(&file).arg("-s").arg(file.with_extension("ctl"));
    Process::start("bird", directory, bird).unwrap()
}
