//! Keeps one route per served VIP in the routing table that a BGP daemon exports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Context;
use sluice_balance::attraction::Readiness;
use sluice_client::Telemetry;
use sluice_netdev::{VipRoute, VipRoutes};
use tokio::sync::watch;

use crate::report::drift;

pub struct RouteKeeper {
    routes: VipRoutes,
    /// `None` if routes are turned off.
    table: Option<u32>,
    telemetry: watch::Sender<Telemetry>,
    /// The VIPs that had a route after the last pass.
    routed: BTreeSet<IpAddr>,
    /// The routes that an earlier agent left in other tables are gone.
    has_cleared_other_tables: bool,
    /// The last pass needed no routes and left none in the table.
    is_idle: bool,
}

impl RouteKeeper {
    pub fn new(table: Option<u32>, telemetry: watch::Sender<Telemetry>) -> anyhow::Result<RouteKeeper> {
        Ok(RouteKeeper {
            routes: VipRoutes::open()?,
            table,
            telemetry,
            routed: BTreeSet::new(),
            has_cleared_other_tables: false,
            is_idle: false,
        })
    }

    pub(super) fn routed(&self) -> &BTreeSet<IpAddr> {
        &self.routed
    }

    pub(super) async fn converge(&mut self, readiness: &Readiness) -> anyhow::Result<()> {
        if !self.has_cleared_other_tables {
            self.routes.clear(self.table).await.context("cannot remove VIP routes from other tables")?;
            self.has_cleared_other_tables = true;
        }
        let Some(table) = self.table else { return Ok(()) };
        let needs_nothing = *readiness == Readiness::default();
        if self.is_idle && needs_nothing {
            return Ok(());
        }
        let result = self.converge_table(table, readiness).await;
        self.is_idle = needs_nothing && result.is_ok();
        result
    }

    async fn converge_table(&mut self, table: u32, readiness: &Readiness) -> anyhow::Result<()> {
        let listed = self
            .routes
            .list(Some(table))
            .await
            .with_context(|| format!("cannot read routing table {table}"))?;
        let present: BTreeSet<IpAddr> = listed.into_iter().map(|route| route.vip).collect();
        let routed_so_far = &present | &self.routed;
        let wanted = readiness.serving(&routed_so_far);
        let previously_routed = std::mem::replace(&mut self.routed, present.clone());

        let mut result = Ok(());
        for &vip in wanted.difference(&present) {
            let added = self.routes.add(VipRoute { table, vip }).await;
            if previously_routed.contains(&vip) {
                drift::count(&self.telemetry, drift::ROUTE_REMOVED, &vip.to_string(), added.is_ok());
            }
            if added.is_ok() {
                tracing::info!(%vip, table, "route added");
                self.routed.insert(vip);
            }
            result =
                result.and(added.with_context(|| format!("cannot add the route to {vip} to table {table}")));
        }

        for &vip in present.difference(&wanted) {
            let removed = self.routes.remove(VipRoute { table, vip }).await;
            if removed.is_ok() {
                tracing::info!(%vip, table, "route withdrawn: this node does not serve the VIP");
                self.routed.remove(&vip);
            }
            result = result
                .and(removed.with_context(|| format!("cannot remove the route to {vip} from table {table}")));
        }
        result
    }
}
