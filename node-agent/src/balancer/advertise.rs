//! Attracts the traffic of the VIPs that this node can serve, by layer 2 announcements, BGP and a routing table.

mod layer2;
pub(super) mod off_link;
mod preferences;
mod readiness;
mod routes;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use sluice_announce::Announcements;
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
use preferences::Preferences;
use readiness::{Backends, Readiness};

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
        // A restarted agent stays a candidate until it knows otherwise.
        let mut served = None;
        let mut preferences = Preferences::new(self.view.borrow().epoch, started.into_std());
        loop {
            let view = self.view.borrow_and_update().clone();
            let readiness = self.readiness(&view, started.elapsed() < STARTUP_GRACE);
            let serving = readiness.serving(served.as_ref().unwrap_or(&readiness.unknown));
            let mut announcements = layer2::announcements(&view, &serving, &readiness.last_resort);
            announcements.allows_bursts = self.arp_bursts;
            if *self.announcements.borrow() != announcements {
                self.announcements.send_replace(announcements);
            }
            self.offer_to_bgp(&mut preferences, &view, &serving, &readiness.last_resort);
            served = Some(serving);
            last_failure.note(self.routes.converge(&readiness).await);
            self.routed.send_replace(self.routes.routed().clone());
            tokio::select! {
                changed = self.view.changed() => if changed.is_err() { return Ok(()) },
                Ok(()) = self.paths.changed() => {}
                Ok(()) = self.assessment.changed() => {}
                () = sleep(RECHECK) => {}
            }
        }
    }

    fn offer_to_bgp(
        &self,
        preferences: &mut Preferences,
        view: &NodeView,
        serving: &BTreeSet<IpAddr>,
        last_resort: &BTreeSet<IpAddr>,
    ) {
        let (now, is_connected) =
            (Instant::now().into_std(), matches!(*self.link.borrow(), LinkState::Connected(_)));
        preferences.follow(view.epoch, is_connected, now);
        // A lost operator alone proves nothing, because all nodes may have lost it.
        let last_resort = if *self.is_behind.borrow() && !is_connected { serving } else { last_resort };
        let routes =
            preferences.routes(view, &self.assessment.borrow(), serving, last_resort, now).map(Arc::new);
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
