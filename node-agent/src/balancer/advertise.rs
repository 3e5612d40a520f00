//! Attracts the traffic of the VIPs that this node can serve, by layer 2 announcements, BGP and a routing table.

mod layer2;
pub(super) mod off_link;
mod readiness;
mod routes;
mod standing;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use sluice_announce::Announcements;
use sluice_bgp::Preference;
use sluice_client::LinkState;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub use readiness::balancing_interfaces;
pub use routes::RouteKeeper;

use super::NodeView;
use super::assessment::Assessment;
use super::bgp::Routes;
use super::last_failure::LastFailure;
use super::next_hops::Paths;
use readiness::{Backends, Readiness};
use standing::Standing;

/// The interval between checks for removed routes.
const RECHECK: Duration = Duration::from_millis(500);
/// For this long after the agent starts, an unusable path may only be waiting for its neighbour.
const STARTUP_GRACE: Duration = Duration::from_secs(1);

pub struct Advertiser {
    pub view: watch::Receiver<Arc<NodeView>>,
    pub paths: watch::Receiver<Paths>,
    pub assessment: watch::Receiver<Arc<Assessment>>,
    pub routes: RouteKeeper,
    pub announcements: watch::Sender<Announcements>,
    pub link: watch::Receiver<LinkState>,
    /// A neighbour has newer load balancers.
    pub is_behind: watch::Receiver<bool>,
    pub arp_bursts: bool,
    pub bgp_routes: watch::Sender<Option<Arc<Routes>>>,
    /// The VIPs that have a route.
    pub routed: watch::Sender<BTreeSet<IpAddr>>,
}

impl Advertiser {
    /// Runs until the view's channel closes. The routes stay when the agent exits.
    pub async fn run(mut self) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut last_failure = LastFailure::default();
        // A restarted agent stays a candidate until its checks have results.
        let mut served = None;
        let mut standing = Standing::new(&self.view.borrow(), started.into_std());
        loop {
            let view = self.view.borrow_and_update().clone();
            let readiness = self.readiness(&view, started.elapsed() < STARTUP_GRACE);
            let serving = readiness.serving(served.as_ref().unwrap_or(&readiness.unknown));
            let is_connected = matches!(*self.link.borrow(), LinkState::Connected(_));
            let held_back =
                standing.held_back(&view, &self.assessment.borrow(), is_connected, Instant::now().into_std());
            let mut announcements = layer2::announcements(&view, &serving, &readiness.last_resort);
            announcements.held_back = held_back.clone().unwrap_or_default();
            announcements.was_cut_off = standing.was_cut_off();
            announcements.allows_bursts = self.arp_bursts;
            if *self.announcements.borrow() != announcements {
                self.announcements.send_replace(announcements);
            }
            // Losing the operator does not by itself make the plan outdated, because all nodes may have lost it.
            let is_outdated = *self.is_behind.borrow() && !is_connected;
            let last_resort = if is_outdated { &serving } else { &readiness.last_resort };
            self.offer_to_bgp(&serving, last_resort, held_back);
            served = Some(serving);
            last_failure.note(self.routes.converge(&readiness).await);
            self.routed.send_replace(self.routes.routed().clone());
            // The engine publishes a view every few seconds, which is enough for a node without load balancers.
            let is_idle = view.plan.balancers.parts.is_empty() && standing.has_current_plan();
            tokio::select! {
                changed = self.view.changed() => if changed.is_err() { return Ok(()) },
                Ok(()) = self.paths.changed() => {}
                Ok(()) = self.assessment.changed() => {}
                () = sleep(RECHECK), if !is_idle => {}
            }
        }
    }

    /// Offers nothing while `held_back` is `None`. The router keeps the previous agent's routes meanwhile.
    fn offer_to_bgp(
        &self,
        serving: &BTreeSet<IpAddr>,
        last_resort: &BTreeSet<IpAddr>,
        held_back: Option<BTreeSet<IpAddr>>,
    ) {
        let routes = held_back.map(|held_back| {
            let preference = |vip| match (held_back.contains(vip), last_resort.contains(vip)) {
                (true, _) => Preference::Joining,
                (false, true) => Preference::LastResort,
                (false, false) => Preference::Normal,
            };
            Arc::new(serving.iter().map(|vip| (*vip, preference(vip))).collect())
        });
        if *self.bgp_routes.borrow() != routes {
            self.bgp_routes.send_replace(routes);
        }
    }

    fn readiness(&mut self, view: &NodeView, is_starting: bool) -> Readiness {
        let (paths, assessment) =
            (self.paths.borrow_and_update().clone(), self.assessment.borrow_and_update().clone());
        let has_path = |backend: IpAddr| {
            paths.get(&backend).map(|path| path.is_usable()).filter(|is_usable| *is_usable || !is_starting)
        };
        Readiness::of(view, &Backends { has_path: &has_path, assessment: &assessment })
    }
}
