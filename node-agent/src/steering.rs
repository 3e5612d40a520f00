//! Maintains what filters need outside the eBPF program: redirect targets, HTB classes, ntuple filters and offloaded rules.
//!
//! The engine calls [`Steering::sync`] before it reports a plan, and again every few seconds, which repairs drift.

mod findings;
mod node;
mod offload;
mod queue_rules;
mod shaping;
pub mod sockets;
mod targets;

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Context;
use findings::Findings;
use sluice_datapath::RedirectMaps;
use sluice_netdev::Facts;
use sluice_plan::NodePlan;
use sluice_proto::v1;
use sluice_tc::{Placement, Tc};

use crate::datapath_thread::DatapathHandle;
use crate::store::Store;
pub use node::Node;
use offload::Offloads;
use queue_rules::InstalledRules;

pub struct Steering {
    tc: Tc,
    /// `None` on a kernel without AF_XDP.
    maps: Option<Arc<RedirectMaps>>,
    store: Arc<Store>,
    /// Interfaces that may have Sluice's qdisc.
    shaped: BTreeSet<u32>,
    offloads: Offloads,
    /// Packets that NICs have dropped since the agent started, including those of rules that are gone.
    offloaded_packets: u64,
    queue_rules: InstalledRules,
    findings: Findings,
    /// Whether the last sync had nothing to set up and left nothing behind.
    is_clean: bool,
}

impl Steering {
    /// Finds the qdiscs and filters that an earlier process left in the kernel.
    pub async fn open(datapath: &DatapathHandle, store: Arc<Store>) -> anyhow::Result<Steering> {
        let maps = datapath.call(|datapath| datapath.redirect_maps()).await?;
        let maps =
            maps.inspect_err(|error| tracing::warn!(%error, "action Redirect is not available on this node"));
        let tc = Tc::open()?;
        let owned = tc
            .owned()
            .await
            .inspect_err(|error| tracing::warn!(%error, "cannot list the qdiscs and tc filters"));
        let owned = owned.unwrap_or_default();
        Ok(Steering {
            tc,
            maps: maps.ok().map(Arc::new),
            queue_rules: InstalledRules::load(&store),
            store,
            offloads: Offloads::new(&owned),
            offloaded_packets: 0,
            shaped: owned,
            findings: Findings::default(),
            is_clean: false,
        })
    }

    pub fn maps(&self) -> Option<Arc<RedirectMaps>> {
        self.maps.clone()
    }

    /// Whether [`Steering::sync`] has anything to set up or to remove. On most nodes it has not.
    pub fn is_needed(&self, plan: &NodePlan) -> bool {
        !self.is_clean || !plan.filters.tables.steering.is_empty()
    }

    /// Adds the redirect targets of a plan that is about to be applied, so that its first packets find them.
    pub fn prepare(&self, node: &Node<'_>) {
        if let Some(maps) = &self.maps {
            targets::prepare(maps, node);
        }
    }

    /// Makes the kernel match the plan. A failure becomes a finding of the filters that it concerns.
    pub async fn sync(&mut self, node: &Node<'_>) {
        let mut findings = Findings::default();
        if let Some(maps) = &self.maps {
            targets::sync(maps, node, &mut findings);
        }
        shaping::sync(&self.tc, node, &mut self.shaped, &mut findings).await;
        self.offloads.sync(&self.tc, node, &mut findings).await;
        self.queue_rules.sync(&self.store, node, &mut findings);
        // The first problem gives a filter its reason. A missing socket comes last, because it alone does not keep the node tainted.
        if let Some(maps) = &self.maps {
            targets::check_sockets(maps, node, &mut findings);
        }
        findings.log_new(&self.findings);
        self.offloaded_packets += findings.dropped_since(&self.findings);
        self.findings = findings;
        self.is_clean = node.steering().is_empty()
            && self.shaped.is_empty()
            && self.offloads.is_empty()
            && self.queue_rules.is_empty();
    }

    /// Adds the findings of the last sync to the report for the operator.
    pub fn amend(&self, verdicts: &mut v1::Verdicts) {
        let policies = verdicts.resources.iter_mut().flat_map(|resource| &mut resource.policies);
        for verdict in policies {
            self.findings.amend(verdict);
        }
    }

    pub fn offloaded_packets(&self) -> u64 {
        self.offloaded_packets
    }

    /// Returns the counters of offloaded rules, as of the last sync.
    pub fn counters(&self) -> Vec<v1::CounterSample> {
        self.findings.counters()
    }
}

/// Removes Sluice's qdiscs, flower filters and ntuple filters from the node. It tries all of them, and returns the first error.
pub async fn undo(facts: &Facts, store: Option<&Store>) -> anyhow::Result<()> {
    let ntuple = match store {
        Some(store) => InstalledRules::load(store).remove_all(store, facts),
        None => Ok(()),
    };

    let tc = Tc::open()?;
    let mut result = Ok(());
    for index in tc.owned().await.context("listing the qdiscs and tc filters")? {
        result = result.and(tc.set_shaping(index, &[]).await);
        result = result.and(tc.set_flower(index, &[], Placement::Hardware).await);
    }
    result.context("removing the qdiscs and tc filters").and(ntuple)
}
