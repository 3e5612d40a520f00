//! Tracks gaps in the samples, so that `drops` never claims wrongly that nothing was dropped.

use std::collections::BTreeSet;

use anyhow::ensure;
use sluice_proto::v1::{ListRequest, NodeCounters};

use crate::args::Drops;
use crate::connect::Operator;
use crate::counter_name;
use crate::counters::silent_nodes;

pub struct Coverage<'a> {
    args: &'a Drops,
    /// The selected nodes whose agent was disconnected at some check.
    silent: BTreeSet<String>,
    /// The sum of the selected drop counters at the start.
    dropped_at_start: Option<u64>,
    /// A check failed, so more agents may have been disconnected.
    is_unchecked: bool,
}

impl<'a> Coverage<'a> {
    /// # Errors
    /// `--node` or `--rule` names something that does not exist. With `--follow` that is a warning, because it may appear later.
    pub async fn start(operator: &mut Operator, args: &'a Drops) -> anyhow::Result<Coverage<'a>> {
        let mut coverage =
            Coverage { args, silent: BTreeSet::new(), dropped_at_start: None, is_unchecked: false };
        coverage.report_silent_nodes(operator).await;
        if let Some(nodes) = counters(operator).await {
            match coverage.check_names(&nodes) {
                Err(error) if args.follow => eprintln!("warning: {error}"),
                checked => checked?,
            }
            coverage.dropped_at_start = Some(coverage.dropped_packets(&nodes));
        }
        Ok(coverage)
    }

    /// Reports each disconnected node once, on standard error.
    pub async fn report_silent_nodes(&mut self, operator: &mut Operator) {
        let Some(silent) = silent_nodes(operator).await else {
            self.is_unchecked = true;
            return;
        };
        for node in silent {
            if !self.args.selects_node(&node) {
                continue;
            }
            let is_newly_silent = self.silent.insert(node.clone());
            if is_newly_silent {
                eprintln!("{node}: its agent is not connected, so its drops are not shown");
            }
        }
    }

    /// Returns the closing message of a run that has shown no packet. It names any reason to doubt that nothing was dropped.
    pub async fn without_samples(&self, operator: &mut Operator, has_lost_samples: bool) -> String {
        let dropped_now = counters(operator).await.map(|nodes| self.dropped_packets(&nodes));
        let newly_dropped = match (self.dropped_at_start, dropped_now) {
            (Some(at_start), Some(now)) => now.saturating_sub(at_start),
            _ => 0,
        };

        let doubt = if !self.silent.is_empty() {
            format!("{} could not be watched", Vec::from_iter(self.silent.iter().cloned()).join(", "))
        } else if newly_dropped > 0 {
            format!(
                "the drop counters rose by {newly_dropped}; those packets were dropped before sampling began, or by a NIC"
            )
        } else if has_lost_samples {
            "samples were lost".to_owned()
        } else if self.is_unchecked {
            "it is unknown whether every agent was connected".to_owned()
        } else {
            let is_narrowed = self.args.policy.is_some() || self.args.rule.is_some();
            return format!(
                "no packet was dropped{} while the command watched",
                if is_narrowed { " by the selected rules" } else { "" }
            );
        };
        format!("no dropped packet was sampled, but {doubt}")
    }

    /// Fails if `--node` or `--rule` names something that does not exist.
    fn check_names(&self, nodes: &[NodeCounters]) -> anyhow::Result<()> {
        for name in &self.args.nodes {
            let exists = self.silent.contains(name) || nodes.iter().any(|node| node.node == *name);
            ensure!(exists, "there is no node {name}: `kubectl sluice nodes` lists them");
        }
        let Some(rule) = &self.args.rule else { return Ok(()) };
        // Built-in counters and those of VIPs appear with their first packet. Without counters, no name can be checked.
        let is_user_rule = !counter_name::is_built_in(rule) && !counter_name::is_of_vip(rule);
        let has_counters = nodes.iter().any(|node| !node.counters.is_empty());
        if !is_user_rule || !has_counters {
            return Ok(());
        }

        let exists = nodes.iter().flat_map(|node| &node.counters).any(|counter| {
            counter.rule == *rule
                && self.args.selects_policy(&counter.kind, &counter.namespace, &counter.policy)
        });
        ensure!(
            exists,
            "no selected policy has a rule \"{rule}\": `kubectl sluice get counters` lists the rules"
        );
        Ok(())
    }

    /// Sums the drop counters that the flags select.
    fn dropped_packets(&self, nodes: &[NodeCounters]) -> u64 {
        let args = self.args;
        let counters =
            nodes.iter().filter(|node| args.selects_node(&node.node)).flat_map(|node| &node.counters);
        let selected = counters.filter(|counter| {
            counter.verdict == "drop"
                && args.selects_enforced_drops()
                && args.selects_policy(&counter.kind, &counter.namespace, &counter.policy)
                && args.rule.as_ref().is_none_or(|rule| *rule == counter.rule)
        });
        selected.map(|counter| counter.packets).fold(0, u64::saturating_add)
    }
}

async fn counters(operator: &mut Operator) -> Option<Vec<NodeCounters>> {
    Some(operator.list_counters(ListRequest::default()).await.ok()?.into_inner().nodes)
}
