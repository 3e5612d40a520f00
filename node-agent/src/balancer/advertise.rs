//! Attracts the traffic of the VIPs that this node can serve, by layer 2 announcements, BGP and a routing table.

mod layer2;
pub(super) mod off_link;
mod routes;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use sluice_announce::Announcements;
use sluice_balance::attraction::{Attraction, Exit, Rank, Readiness};
use sluice_bgp::Preference;
use tokio::sync::watch;
use tokio::time::sleep;

use super::bgp::Routes;
use super::last_failure::LastFailure;
use super::node_view::NodeView;
pub use routes::RouteKeeper;

/// The interval between checks for removed routes.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

pub struct Advertiser {
    pub view: watch::Receiver<Arc<NodeView>>,
    pub attraction: watch::Receiver<Arc<Attraction>>,
    pub routes: RouteKeeper,
    pub announcements: watch::Sender<Announcements>,
    pub arp_bursts: bool,
    pub bgp_routes: watch::Sender<Option<Arc<Routes>>>,
    /// The VIPs that have a route.
    pub routed: watch::Sender<BTreeSet<IpAddr>>,
}

impl Advertiser {
    /// Runs until a channel closes. The routes stay when the agent exits.
    pub async fn run(mut self) -> anyhow::Result<()> {
        let mut last_failure = LastFailure::default();
        // The previous agent's routes must stay until the first decision.
        let mut changed = self.attraction.changed().await;
        while changed.is_ok() {
            let view = self.view.borrow_and_update().clone();
            let attraction = self.attraction.borrow_and_update().clone();
            self.announce(&view, &attraction);
            self.offer_to_bgp(&attraction);
            let is_shutting_down = attraction.exit == Some(Exit::Shutdown);
            let readiness = if is_shutting_down { &Readiness::default() } else { &attraction.readiness };
            changed = loop {
                last_failure.note(self.routes.converge(readiness).await);
                self.routed.send_replace(self.routes.routed().clone());
                tokio::select! {
                    changed = self.view.changed() => break changed,
                    changed = self.attraction.changed() => break changed,
                    () = sleep(RECHECK_INTERVAL), if !view.plan.balancers.parts.is_empty() => {}
                }
            };
        }
        Ok(())
    }

    fn announce(&self, view: &NodeView, attraction: &Attraction) {
        let announcements = Announcements {
            held_back: attraction.held_back.clone(),
            preferred: attraction.preferred.clone(),
            pinned: attraction.pinned.clone(),
            leaving: attraction.leaving.clone(),
            spreadable: attraction.spreadable.clone(),
            was_cut_off: attraction.was_cut_off,
            allows_bursts: self.arp_bursts,
            ..layer2::announcements(view, &attraction.serving, &attraction.readiness.last_resort)
        };
        if *self.announcements.borrow() != announcements {
            self.announcements.send_replace(announcements);
        }
    }

    fn offer_to_bgp(&self, attraction: &Attraction) {
        let route = |(vip, rank): (&IpAddr, &Rank)| match rank {
            Rank::Normal => (*vip, Preference::Normal),
            Rank::HeldBack => (*vip, Preference::HeldBack),
            Rank::LastResort => (*vip, Preference::LastResort),
            Rank::Joining => (*vip, Preference::Joining),
        };
        let routes = attraction.routes.as_ref().map(|routes| Arc::new(routes.iter().map(route).collect()));
        if *self.bgp_routes.borrow() != routes {
            self.bgp_routes.send_replace(routes);
        }
    }
}
