//! Resets the connections that reached a closed port before an interface had its filter. `allowEstablished` would spare them.

use std::collections::BTreeSet;

use sluice_datapath::{AcceptedConnection, PolicyOutcome};

use super::Engine;
use crate::host::stacking::with_upper_devices;

impl Engine {
    pub(super) async fn reset_slipped_connections(&mut self) {
        for index in self.take_late_interfaces() {
            if let Err(error) = self.reset_refused_on(index).await {
                tracing::warn!(%error, index, "cannot check the connections that preceded an interface's filter");
            }
        }
    }

    fn take_late_interfaces(&mut self) -> BTreeSet<u32> {
        let Some(applied) = self.applied.applied() else { return BTreeSet::new() };
        let running = |outcome: &PolicyOutcome| {
            let attached = outcome.interfaces.iter().filter(|interface| interface.attachment.is_some());
            (outcome.policy.clone(), attached.map(|interface| interface.ifindex).collect())
        };
        let filters = applied.policies.iter().take(self.applied.plan.filters.parts.len());

        let global = self.facts.addresses.iter().filter(|local| local.global);
        let holders: BTreeSet<u32> = global.map(|local| local.index).collect();
        let indexes = self.facts.nics.iter().map(|nic| nic.index);
        let addressed = indexes.filter(|index| !self.stack_of(*index).is_disjoint(&holders)).collect();
        self.late_interfaces.take(filters.map(running).collect(), &addressed)
    }

    async fn reset_refused_on(&self, index: u32) -> anyhow::Result<()> {
        let stack = self.stack_of(index);
        let own = self.facts.addresses.iter().filter(|local| stack.contains(&local.index));
        let addresses: BTreeSet<_> = own.map(|local| local.address).collect();
        if addresses.is_empty() {
            return Ok(());
        }

        let refused = self.datapath.call(move |datapath| {
            let mut connections = AcceptedConnection::all()?;
            connections.retain(|connection| addresses.contains(&connection.server().ip()));
            Ok::<_, std::io::Error>(datapath.refused_on(index, &connections))
        });
        for connection in refused.await?? {
            let client = connection.client();
            // Local programs, pods and the clients of other networks reach the same address without meeting this filter.
            let route = self.netlink.interface_towards(client.ip()).await?;
            if !route.is_some_and(|egress| stack.contains(&egress)) {
                continue;
            }
            let server = connection.server();
            match connection.reset() {
                Ok(()) => tracing::info!(%client, %server, "reset a connection that preceded the filter"),
                Err(error) => {
                    tracing::warn!(%error, %client, %server, "cannot reset a connection that preceded the filter");
                }
            }
        }
        Ok(())
    }

    /// Returns the interface and the devices above it.
    fn stack_of(&self, index: u32) -> BTreeSet<u32> {
        with_upper_devices(&self.facts, [index].into())
    }
}
