//! Lets kube-proxy refuse the connections to a Service without endpoints.
//!
//! kube-proxy rejects such packets after routing. If the route leads back to a client's own LAN, the kernel's ICMP redirects use up
//! that client's ICMP rate limit, and the client times out instead. A route to the loopback interface causes no redirect.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sluice_netdev::VipRoutes;
use sluice_plan::NodePlan;
use tokio::sync::watch;
use tokio::time::sleep;

use super::last_failure::LastFailure;

/// The interval at which removed routes are restored.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Follows the plan until its channel closes. An outdated route does no harm, because kube-proxy's NAT precedes routing.
pub async fn run(routes: VipRoutes, mut plan: watch::Receiver<Arc<NodePlan>>) -> anyhow::Result<()> {
    let mut last_failure = LastFailure::default();
    loop {
        let wanted = empty_vips(&plan.borrow_and_update());
        let result = routes.route_to_loopback(&wanted).await;
        let must_recheck = result.is_err() || !wanted.is_empty();
        last_failure.note(result.context("cannot route the VIPs of Services without endpoints"));
        let changed = async { plan.wait_for(|plan| empty_vips(plan) != wanted).await.is_ok() };
        tokio::select! {
            is_open = changed => if !is_open { return Ok(()) },
            () = sleep(RECHECK_INTERVAL), if must_recheck => {}
        }
    }
}

fn empty_vips(plan: &NodePlan) -> BTreeSet<Ipv4Addr> {
    let vips = plan.balancers.parts.iter().filter(|part| part.service.is_empty).flat_map(|part| &part.vips);
    vips.filter_map(|vip| match vip.address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    })
    .collect()
}
