//! Tracks gaps in the samples, so that `drops` never claims wrongly that nothing was dropped.

use std::collections::BTreeSet;

use anyhow::ensure;
use sluice_proto::v1::{ListRequest, NodeCounters};

use crate::args::Drops;
use crate::connect::Operator;
use crate::counters::silent_nodes;

pub struct Coverage<'a> {
    args: &'a Drops,
    /// The selected nodes whose agent was disconnected at some check.
    silent: BTreeSet<String>,
    /// The sum of the selected drop counters at the start.
    dropped: Option<u64>,
    /// A check failed, so more agents may have been disconnected.
    is_unchecked: bool,
}

impl<'a> Coverage<'a> {
    /// # Errors
    /// `--node` or `--rule` names something that does not exist. With `--follow` that is a warning, because it may appear later.
    pub async fn start(operator: &mut Operator, args: &'a Drops) -> anyhow::Result<Coverage<'a>> {
        let mut coverage = Coverage { args, silent: BTreeSet::new(), dropped: None, is_unchecked: false };
        coverage.check(operator).await;
        if let Some(nodes) = counters(operator).await {
            match coverage.check_names(&nodes) {
                Err(error) if args.follow => eprintln!("warning: {error}"),
                checked => checked?,
            }
            coverage.dropped = Some(coverage.sum(&nodes));
        }
        Ok(coverage)
    }

    /// Reports each disconnected node once, on standard error.
    pub async fn check(&mut self, operator: &mut Operator) {
        let found = silent_nodes(operator).await;
        self.is_unchecked |= found.is_none();
        for node in found.into_iter().flatten().filter(|node| self.args.selects_node(node)) {
            if self.silent.insert(node.clone()) {
                eprintln!("{node}: its agent is not connected, so its drops are not shown");
            }
        }
    }

    /// Returns the last line of a run without any sample.
    pub async fn without_samples(&self, operator: &mut Operator, has_lost_samples: bool) -> String {
        let now = counters(operator).await.map(|nodes| self.sum(&nodes));
        let counted = now.zip(self.dropped).map_or(0, |(now, before)| now.saturating_sub(before));
        let doubt = if !self.silent.is_empty() {
            format!("{} could not be watched", Vec::from_iter(self.silent.iter().cloned()).join(", "))
        } else if counted > 0 {
            format!(
                "the drop counters rose by {counted}; those packets were dropped before sampling began, or by a NIC"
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

    fn check_names(&self, nodes: &[NodeCounters]) -> anyhow::Result<()> {
        for name in &self.args.nodes {
            let exists = self.silent.contains(name) || nodes.iter().any(|node| node.node == *name);
            ensure!(exists, "there is no node {name}: `kubectl sluice nodes` lists them");
        }
        // Built-in counters and those of VIPs appear with their first packet. Without counters, no name can be checked.
        let is_users = |rule: &&String| !rule.starts_with('_') && !rule.contains(['.', ':']);
        let mut all = nodes.iter().flat_map(|node| &node.counters).peekable();
        if let Some(rule) = self.args.rule.as_ref().filter(is_users).filter(|_| all.peek().is_some()) {
            let exists = all.any(|one| {
                one.rule == *rule && self.args.selects_policy(&one.kind, &one.namespace, &one.policy)
            });
            ensure!(
                exists,
                "no selected policy has a rule \"{rule}\": `kubectl sluice get counters` lists the rules"
            );
        }
        Ok(())
    }

    fn sum(&self, nodes: &[NodeCounters]) -> u64 {
        let args = self.args;
        let counters =
            nodes.iter().filter(|node| args.selects_node(&node.node)).flat_map(|node| &node.counters);
        let selected = counters.filter(|one| {
            one.verdict == "drop"
                && args.selects_mode(false)
                && args.selects_policy(&one.kind, &one.namespace, &one.policy)
                && args.rule.as_ref().is_none_or(|rule| *rule == one.rule)
        });
        selected.map(|one| one.packets).fold(0, u64::saturating_add)
    }
}

async fn counters(operator: &mut Operator) -> Option<Vec<NodeCounters>> {
    Some(operator.list_counters(ListRequest::default()).await.ok()?.into_inner().nodes)
}
