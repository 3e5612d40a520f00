//! Decides for which VIPs this node attracts traffic, and how it ranks among the other nodes.

mod mobility;
mod preference;
mod readiness;
mod standing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_plan::{BalancerPart, Hash};

use crate::assessment::Assessment;
use crate::checks::Paths;
use crate::view::View;
use mobility::Mobility;
use preference::{pinned_vips, preferred_vips};
use readiness::Backends;
pub use readiness::Readiness;
use standing::Standing;

/// For this long after the agent starts, an unusable path may only be waiting for its neighbour.
const STARTUP_GRACE: Duration = Duration::from_secs(1);
/// After this time without the operator, a node doubts the verdicts that it cannot check. A new operator pod needs about as long.
const VERDICT_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attraction {
    pub readiness: Readiness,
    /// The VIPs for which this node is a candidate.
    pub serving: BTreeSet<IpAddr>,
    /// The VIPs that other nodes should attract, because this node's plan may be outdated.
    pub held_back: BTreeSet<IpAddr>,
    /// The VIPs whose traffic all ends on this node. It takes them over on layer 2.
    pub preferred: BTreeSet<IpAddr>,
    /// The VIPs with connections that only this node can find. A preferred node leaves them here.
    pub pinned: BTreeSet<IpAddr>,
    /// The VIPs that this node hands over to any node that can serve them.
    pub leaving: BTreeSet<IpAddr>,
    /// The VIPs that this node may take from a node that announces more.
    pub spreadable: BTreeSet<IpAddr>,
    /// Other nodes have probably taken over this node's VIPs, and should keep them.
    pub was_cut_off: bool,
    /// The BGP routes. While this is `None`, the router keeps the previous agent's routes.
    pub routes: Option<BTreeMap<IpAddr, Rank>>,
    /// The VIPs whose connections survive a move to another node. An exiting agent lowers their rank.
    pub movable: BTreeSet<IpAddr>,
    /// Set once the agent is about to exit.
    pub exit: Option<Exit>,
}

/// The reason why an agent exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Only the agent stops, as far as it knows.
    Restart,
    /// The machine shuts down.
    Shutdown,
}

/// The preference of a route, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    Normal,
    /// The node can serve the VIP, but its plan may be outdated, or it is out of service.
    HeldBack,
    LastResort,
    /// The node is a last resort, and its plan may be outdated.
    Joining,
}

pub(crate) struct Attractor {
    pub is_connected: bool,
    /// A neighbour has newer load balancers.
    pub is_behind: bool,
    pub exit: Option<Exit>,
    started: Instant,
    /// The last time at which the agent had a connection to the operator, or else its start.
    connected_at: Instant,
    standing: Standing,
    /// The VIPs that this node served after the last decision.
    /// `None` at first, so that a restarted agent stays a candidate until its checks have results.
    served: Option<BTreeSet<IpAddr>>,
}

impl Attractor {
    /// `stored` has the plan from before the agent's start.
    pub fn new(stored: &View, now: Instant) -> Attractor {
        Attractor {
            is_connected: false,
            is_behind: false,
            exit: None,
            started: now,
            connected_at: now,
            standing: Standing::new(stored, now),
            served: None,
        }
    }

    pub fn has_current_plan(&self) -> bool {
        self.standing.has_current_plan()
    }

    pub fn set_router(&mut self, is_established: bool) {
        self.standing.set_router(is_established);
    }

    pub fn decide(
        &mut self,
        view: &View,
        paths: &Paths,
        assessment: &Assessment,
        now: Instant,
    ) -> Attraction {
        let is_starting = now < self.started + STARTUP_GRACE;
        let has_path = |backend: IpAddr| match paths.get(&backend)?.is_usable() {
            false if is_starting => None,
            is_usable => Some(is_usable),
        };
        if self.is_connected {
            self.connected_at = now;
        }
        let is_alone = now >= self.connected_at + VERDICT_LIFETIME;
        let readiness = Readiness::of(view, &Backends { has_path: &has_path, assessment, is_alone });
        let serving = readiness.serving(self.served.as_ref().unwrap_or(&readiness.unknown));
        self.served = Some(serving.clone());
        let held_back = self.standing.held_back(view, assessment, self.is_connected, now);
        let Mobility { movable, leaving, mut spreadable } = Mobility::of(view, assessment);
        let mut pinned = pinned_vips(&view.plan.balancers, assessment);
        let mut leaving = &leaving - &pinned;
        let mut preferred = preferred_vips(&view.plan.balancers, assessment);
        let is_going_dark = self.is_going_dark(view);
        if is_going_dark {
            leaving.clone_from(&serving);
            pinned.clear();
        }
        // A node with an outdated plan could take a VIP whose slots it has lost.
        if is_going_dark || !self.is_connected || !self.standing.has_current_plan() {
            preferred.clear();
            spreadable.clear();
        }

        let routes = held_back.as_ref().map(|held_back| {
            let rank = |vip: &IpAddr| {
                let best = if leaving.contains(vip) { Rank::HeldBack } else { Rank::Normal };
                self.rank(vip, held_back, &readiness).max(best)
            };
            serving.iter().map(|vip| (*vip, rank(vip))).collect()
        });
        // Graceful restart would keep the routes of a machine that is off.
        let routes = if self.exit == Some(Exit::Shutdown) { Some(BTreeMap::new()) } else { routes };
        Attraction {
            preferred,
            pinned,
            leaving,
            spreadable,
            movable,
            held_back: held_back.unwrap_or_default(),
            was_cut_off: self.standing.was_cut_off(),
            exit: self.exit,
            readiness,
            serving,
            routes,
        }
    }

    /// An agent in a container cannot see that its machine shuts down. It assumes so if it exits on a node that is out of service.
    fn is_going_dark(&self, view: &View) -> bool {
        match self.exit {
            None => false,
            Some(Exit::Restart) => view.is_out_of_service(),
            Some(Exit::Shutdown) => true,
        }
    }

    fn rank(&self, vip: &IpAddr, held_back: &BTreeSet<IpAddr>, readiness: &Readiness) -> Rank {
        // Losing the operator does not by itself make the plan outdated, because all nodes may have lost it.
        let is_outdated = self.is_behind && !self.is_connected;
        let holds_back = is_outdated || held_back.contains(vip);
        let is_last_resort = readiness.last_resort.contains(vip);
        match (holds_back, is_last_resort) {
            (true, true) => Rank::Joining,
            (true, false) => Rank::HeldBack,
            (false, true) => Rank::LastResort,
            (false, false) => Rank::Normal,
        }
    }
}

/// Hashes the load balancer and its healthy backends. The result must not depend on the node's class or release.
pub fn revision(part: &BalancerPart) -> u32 {
    let healthy = part.targets.iter().filter(|target| target.healthy).map(|target| target.backend);
    let mut bytes = part.policy.hash.0.to_vec();
    for backend in healthy.collect::<BTreeSet<_>>() {
        match backend {
            IpAddr::V4(address) => bytes.extend(address.octets()),
            IpAddr::V6(address) => bytes.extend(address.octets()),
        }
    }
    Hash::of(&bytes).0.first_chunk().copied().map_or(0, u32::from_be_bytes)
}
