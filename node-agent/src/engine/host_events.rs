//! Handles changes to the host's interfaces, addresses and attached programs, and reapplies the plan as needed.

use sluice_datapath::Applied;
use sluice_netdev::{Changes, Event, outward_interfaces};
use sluice_plan::NodePlan;

use super::Engine;
use crate::host::{interfaces, node_facts, pods};
use crate::plan::failure::PlanFailure;
use crate::plan::sets;
use crate::storage::keys::DATAPATH;

impl Engine {
    pub(super) async fn on_host_event(&mut self, changes: Changes) -> anyhow::Result<()> {
        // The uplink of a container is a veth, which looks like a pod's until it has an address.
        let is_expected = self.devices.expects_any(&changes.pods);
        if !is_expected && pods::are_ignored(&changes.pods, &self.facts, &self.applied.plan) {
            self.has_unread_pods = true;
            self.outputs.paths.send_replace(());
            return Ok(());
        }

        self.default_routes.clone_from(&changes.now.default_routes);
        self.gateways.clone_from(&changes.now.gateways);
        self.outputs.paths.send_replace(());
        if changes.events.iter().any(may_restore_connectivity) {
            self.outputs.network.notify_waiters();
        }
        if changes.events.iter().all(|event| *event == Event::PathsChanged) {
            return Ok(());
        }

        let relevant_events = self.relevant_events(&changes.events);
        if !relevant_events.is_empty() {
            tracing::info!(events = ?relevant_events, "interfaces changed");
        }
        let has_flapped = self.note_flaps(&changes.events);

        let plan = self.applied.plan.clone();
        let backends = interfaces::held_backends(&self.facts, &plan);
        let subnets = interfaces::with_subnet(&self.facts);
        let outward = outward_interfaces(&self.facts);
        self.refresh().await;
        let has_other_outward = outward != outward_interfaces(&self.facts);
        let has_moved_backend = backends != interfaces::held_backends(&self.facts, &plan);
        let has_other_subnets = subnets != interfaces::with_subnet(&self.facts);
        let has_other_addresses = self.sync_addresses(&plan).await?;

        let affects_plan = !relevant_events.is_empty()
            || has_flapped
            || has_other_addresses
            || has_moved_backend
            || has_other_subnets
            || has_other_outward;
        if affects_plan {
            self.verify().await?;
        } else {
            // A redirect target may have gone up or down.
            self.publish_verdicts().await;
        }
        Ok(())
    }

    /// Returns the events after which the plan must always be applied again.
    fn relevant_events<'a>(&self, events: &'a [Event]) -> Vec<&'a Event> {
        let own_programs = node_facts::own_programs(self.applied.applied());
        let is_relevant = |event: &&Event| match event {
            // Ignore the changes that the data plane made itself.
            Event::XdpChanged { index, to, .. } => {
                let may_have_freed_hook = to.is_none() && self.applied.is_degraded();
                let new_id = to.map(|program| program.program_id);
                let own_id = own_programs.get(index).map(|program| program.program_id);
                may_have_freed_hook || new_id != own_id
            }
            Event::PathsChanged | Event::AddressesChanged => false,
            Event::Up { .. } | Event::Down { .. } | Event::Flapped { .. } => false,
            Event::Added { .. } | Event::Removed { .. } | Event::Renamed { .. } => true,
            Event::Altered { .. } | Event::DefaultRoutesChanged => true,
        };
        events.iter().filter(is_relevant).collect()
    }

    /// Reads the interfaces again and reapplies the plan.
    pub(super) async fn rescan(&mut self) -> anyhow::Result<()> {
        self.refresh().await;
        let plan = self.applied.plan.clone();
        self.sync_addresses(&plan).await?;
        self.verify().await
    }

    /// Reapplies a degraded plan. No event signals that an interface would now accept a program that it rejected.
    pub(super) async fn retry(&mut self) -> anyhow::Result<()> {
        if self.applied.is_degraded() { self.verify().await } else { Ok(()) }
    }

    /// Reads the active plan back, repairs drift and publishes the result.
    pub(super) async fn verify(&mut self) -> anyhow::Result<()> {
        self.reapply().await?;
        self.publish().await;
        Ok(())
    }

    /// Applies the active plan again to the current interfaces, and records the result without publishing it.
    pub(super) async fn reapply(&mut self) -> anyhow::Result<()> {
        let Some(hash) = self.applied.hash() else { return Ok(()) };
        self.find_drift().await?;
        let plan = self.applied.plan.clone();
        let store = self.store.clone();
        let manifests = self.applied.manifests.clone();
        let interfaces = interfaces::interfaces(&self.facts, &plan);
        let outcome = self.datapath.call(move |datapath| -> Result<Applied, PlanFailure> {
            sets::offer(datapath, &store, &plan, &manifests, &manifests)?;
            // After a failed startup, the data plane has no plan or a different one.
            let applied = if datapath.plan_hash() == Some(hash) {
                match datapath.interfaces_changed(&interfaces).transpose() {
                    Some(applied) => applied,
                    None => datapath.apply(&plan, &interfaces),
                }
            } else {
                datapath.adopt(&plan, &interfaces)
            };
            let applied = applied?;
            if applied.loaded > 0
                && let Err(error) = store.put(DATAPATH, datapath.state())
            {
                tracing::warn!(%error, "cannot store the counter slots");
            }
            Ok(applied)
        });
        let outcome = outcome.await?;
        if let Err(PlanFailure { problem, .. }) = &outcome {
            tracing::error!(reason = %problem.reason, "cannot apply the plan: {}", problem.message);
        }
        self.applied.recheck(outcome);
        self.note_drift().await
    }

    /// Passes the node's addresses under this plan to the data plane if they have changed. Returns true if they have.
    pub(super) async fn sync_addresses(&mut self, plan: &NodePlan) -> anyhow::Result<bool> {
        let addresses = interfaces::addresses(&self.facts, plan);
        if addresses == self.addresses {
            return Ok(false);
        }
        self.addresses.clone_from(&addresses);
        self.find_drift().await?;
        if let Err(error) = self.datapath.call(move |datapath| datapath.set_node_addresses(addresses)).await?
        {
            tracing::error!(%error, "cannot write this node's addresses to the datapath");
        }
        Ok(true)
    }
}

fn may_restore_connectivity(event: &Event) -> bool {
    matches!(event, Event::Up { .. } | Event::AddressesChanged | Event::DefaultRoutesChanged)
}
