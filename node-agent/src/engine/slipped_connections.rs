//! Cuts the connections that reached a closed port before an interface had its filter. `allowEstablished` would spare them.

use std::collections::BTreeSet;

use sluice_datapath::{IncomingConnection, PolicyOutcome};
use sluice_plan::FailsafeEntry;
use sluice_plan::protocol::TCP;

use super::Engine;
use crate::host::stacking::with_upper_devices;

impl Engine {
    pub(super) async fn cut_slipped_connections(&mut self) {
        for index in self.take_late_interfaces() {
            if let Err(error) = self.cut_refused_on(index).await {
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

    async fn cut_refused_on(&self, index: u32) -> anyhow::Result<()> {
        let stack = self.stack_of(index);
        let own = self.facts.addresses.iter().filter(|local| local.global && stack.contains(&local.index));
        let addresses: BTreeSet<_> = own.map(|local| local.address).collect();
        if addresses.is_empty() {
            return Ok(());
        }

        let refused = self.datapath.call(move |datapath| datapath.refused_on(index, &addresses)).await??;
        for connection in refused {
            if self.is_ssh(&connection) {
                continue;
            }
            let IncomingConnection { protocol, client, server, .. } = connection;
            // Local programs, pods and the clients of other networks reach the same address without meeting this filter.
            let route = self.netlink.interface_towards(client.ip()).await?;
            if !route.is_some_and(|egress| stack.contains(&egress)) {
                continue;
            }
            match self.datapath.call(move |datapath| datapath.cut(&connection)).await? {
                Ok(()) => {
                    tracing::info!(protocol, %client, %server, "cut a connection that preceded the filter")
                }
                Err(error) => {
                    tracing::warn!(%error, protocol, %client, %server, "cannot cut a connection that preceded the filter");
                }
            }
        }
        Ok(())
    }

    /// An open session may be the only way to repair a filter, even where the failsafe does not cover its port or its client.
    fn is_ssh(&self, connection: &IncomingConnection) -> bool {
        let port = connection.server.port();
        let is_ssh_port = port == FailsafeEntry::SSH_PORT || self.ssh_ports.iter().any(|other| other == port);
        connection.protocol == TCP && is_ssh_port
    }

    /// Returns the interface and the devices above it.
    fn stack_of(&self, index: u32) -> BTreeSet<u32> {
        with_upper_devices(&self.facts, [index].into())
    }
}
