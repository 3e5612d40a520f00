//! Starts the load balancer's tasks and connects them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_announce::Announcements;
use sluice_client::Telemetry;
use sluice_health::Health;
use sluice_netdev::Netlink;
use sluice_plan::NodePlan;
use sluice_store::Store;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::advertise::{Advertiser, RouteKeeper};
use super::next_hops::Paths;
use super::{NodeView, backend_setup, fragments, health_checks, next_hops};
use crate::Config;
use crate::datapath_thread::DatapathHandle;

/// The channels between these tasks and the rest of the agent.
pub struct BalancerTasks {
    pub plan: watch::Receiver<Arc<NodePlan>>,
    pub view: watch::Receiver<Arc<NodeView>>,
    /// Marked when routes, neighbours or links change.
    pub path_changes: watch::Receiver<()>,
    pub health: watch::Sender<Vec<Health>>,
    pub telemetry: watch::Sender<Telemetry>,
    pub announced: watch::Sender<BTreeSet<IpAddr>>,
    pub routed: watch::Sender<BTreeSet<IpAddr>>,
}

impl BalancerTasks {
    /// The plan and the view must already describe the restored plan.
    pub fn spawn(
        self,
        tasks: &mut JoinSet<anyhow::Result<()>>,
        config: &Config,
        datapath: &DatapathHandle,
        store: Arc<Store>,
    ) -> anyhow::Result<()> {
        let BalancerTasks { plan, view, path_changes, health, telemetry, announced, routed } = self;
        let (paths_sender, paths) = watch::channel(Paths::default());
        let (announcements, wanted) = watch::channel(Announcements::default());
        let advertiser = Advertiser {
            view: view.clone(),
            paths: paths.clone(),
            health: health.subscribe(),
            routes: RouteKeeper::new(config.route_table, telemetry.clone())?,
            announcements,
            routed,
        };
        tasks.spawn(next_hops::maintain(
            datapath.clone(),
            Netlink::open()?,
            plan.clone(),
            path_changes,
            paths_sender,
        ));
        tasks.spawn(health_checks::run(datapath.clone(), plan, paths, health));
        tasks.spawn(fragments::run(datapath.clone()));
        tasks.spawn(backend_setup::run(Netlink::open()?, store, view, telemetry));
        tasks.spawn(advertiser.run());
        if config.layer2 {
            tasks.spawn(async move {
                sluice_announce::run(wanted, announced).await;
                Ok(())
            });
        }
        Ok(())
    }
}
