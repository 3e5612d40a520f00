//! Determines from the nodes' votes which backends of a balancer receive no connections.
//!
//! The functions are pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_balance::{Ring, Rings};
use sluice_policy::{Backend, Balancer};

/// By backend, what the nodes that check it say.
pub type BackendVotes = BTreeMap<IpAddr, Vote>;

#[derive(Debug, Default)]
pub struct Vote {
    pub down: usize,
    pub all: usize,
    /// What the first failed check found.
    pub reason: String,
}

impl Vote {
    fn fails_half(&self) -> bool {
        self.down > 0 && self.down * 2 >= self.all
    }

    fn fails_all(&self) -> bool {
        self.down == self.all
    }
}

/// Each address family for itself: a backend serves the virtual addresses of its own. `rings` are those in force, which a new
/// balancer does not have.
pub fn unhealthy(balancer: &Balancer, said: &BackendVotes, rings: Option<&Rings>) -> BTreeSet<IpAddr> {
    let (v4, v6): (Vec<&Backend>, Vec<&Backend>) =
        balancer.backends.iter().partition(|backend| backend.address.is_ipv4());
    [v4, v6].iter().flat_map(|family| of_family(family, said, rings)).collect()
}

/// Those that at least half of the checking nodes cannot reach. Where nothing would be left, it is most likely nodes that lost
/// their way: then those alone that nobody reaches, so that the other nodes go on.
///
/// One that is added waits until somebody has reached it, as long as another is healthy: nobody knows whether it serves yet.
fn of_family(backends: &[&Backend], said: &BackendVotes, rings: Option<&Rings>) -> Vec<IpAddr> {
    let weighted = backends.iter().filter(|backend| backend.weight > 0);
    let votes: Vec<&Vote> = weighted.filter_map(|backend| said.get(&backend.address)).collect();
    let most_fail = votes.iter().all(|vote| vote.fails_half());
    let is_down = |vote: &Vote| if most_fail { vote.fails_all() } else { vote.fails_half() };
    let one_is_healthy = votes.iter().any(|vote| !is_down(vote));
    let is_out = |backend: &Backend| match said.get(&backend.address) {
        Some(vote) => is_down(vote),
        None => one_is_healthy && backend.weight > 0 && rings.is_some_and(|rings| is_added(backend, rings)),
    };
    backends.iter().filter(|backend| is_out(backend)).map(|backend| backend.address).collect()
}

/// Of a backend in force there may be no word either, when its check is new.
fn is_added(backend: &Backend, rings: &Rings) -> bool {
    let has = |ring: &Ring| ring.backends().binary_search(&backend.address).is_ok();
    !rings.values().any(has)
}
