//! Starts the load balancer's tasks and connects them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_announce::Announcements;
use sluice_balance::attraction::Exit;
use sluice_client::{LinkState, Telemetry};
use sluice_health::Health;
use sluice_netdev::{Netlink, VipRoutes};
use sluice_plan::NodePlan;
use sluice_proto::v1;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::advertise::{Advertiser, RouteKeeper};
use super::bgp::Bgp;
use super::driver::{Driver, Tunnels};
use super::next_hops::Paths;
use super::{Departure, NodeView, backend_setup, empty_services, fragments, next_hops};
use crate::Config;
use crate::datapath_thread::DatapathHandle;
use crate::report::layer2;
use crate::store::Store;

/// The channels between these tasks and the rest of the agent.
pub struct BalancerTasks {
    pub plan: watch::Receiver<Arc<NodePlan>>,
    pub view: watch::Receiver<Arc<NodeView>>,
    /// Marked when routes, neighbours or links change.
    pub path_changes: watch::Receiver<()>,
    pub link: watch::Receiver<LinkState>,
    pub health: watch::Sender<Vec<Health>>,
    pub telemetry: watch::Sender<Telemetry>,
    pub announced: watch::Sender<BTreeSet<IpAddr>>,
    pub routed: watch::Sender<BTreeSet<IpAddr>>,
    pub tunnels: watch::Sender<Tunnels>,
    pub exit: watch::Sender<Option<Exit>>,
}

impl BalancerTasks {
    pub fn departure(&self) -> anyhow::Result<Departure> {
        Departure::new(self.view.clone(), self.announced.subscribe(), self.exit.clone())
    }

    /// The plan and the view must already describe the restored plan.
    ///
    /// Returns the BGP speaker, which prepares its routers for a restart once the other tasks have ended.
    pub fn spawn(
        self,
        tasks: &mut JoinSet<anyhow::Result<()>>,
        config: &Config,
        datapath: &DatapathHandle,
        store: Arc<Store>,
        has_booted: bool,
    ) -> anyhow::Result<AbortOnDropHandle<()>> {
        let BalancerTasks {
            plan,
            view,
            path_changes,
            link,
            health,
            telemetry,
            announced,
            routed,
            tunnels,
            exit,
        } = self;
        let (paths_sender, paths) = watch::channel(Paths::default());
        let (announcements, wanted_announcements) = watch::channel(Announcements::default());
        let (attraction_sender, attraction) = watch::channel(Arc::default());
        let (bgp_routes, routes) = watch::channel(None);
        let (behind_sender, is_behind) = watch::channel(false);
        let (router_sender, has_router) = watch::channel(false);

        let speaker = tokio::spawn(
            Bgp {
                node: config.node.clone(),
                passwords: config.bgp_passwords.clone(),
                view: view.clone(),
                routes,
                attraction: attraction.clone(),
                has_router: router_sender,
                telemetry: telemetry.clone(),
            }
            .run(),
        );
        let advertiser = Advertiser {
            view: view.clone(),
            attraction,
            routes: RouteKeeper::new(config.route_table, telemetry.clone())?,
            announcements,
            arp_bursts: config.arp_bursts,
            bgp_routes,
            routed,
        };

        tasks.spawn(next_hops::maintain(
            datapath.clone(),
            Netlink::open()?,
            plan.clone(),
            path_changes,
            paths_sender,
        ));
        tasks.spawn(
            Driver {
                has_booted,
                kernel: datapath.clone(),
                store: store.clone(),
                view: view.clone(),
                paths,
                link,
                votes: health,
                tunnels,
                is_behind,
                has_router,
                exit: exit.subscribe(),
                telemetry: telemetry.clone(),
                attraction: attraction_sender,
            }
            .run(),
        );
        tasks.spawn(empty_services::run(VipRoutes::open()?, plan));
        tasks.spawn(fragments::run(datapath.clone()));
        tasks.spawn(backend_setup::run(Netlink::open()?, store, view, telemetry.clone()));
        tasks.spawn(advertiser.run());
        // The empty report replaces that of the previous agent.
        telemetry.send_modify(|telemetry| telemetry.layer2 = Some(v1::Layer2Report::default()));
        if config.layer2 {
            tasks.spawn(async move {
                layer2::announce(wanted_announcements, announced, behind_sender, telemetry).await;
                Ok(())
            });
        }
        Ok(AbortOnDropHandle::new(speaker))
    }
}
