//! Programs steering rules as ntuple filters, and records which of a NIC's filters are Sluice's.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use sluice_datapath::ntuple;
use sluice_netdev::Facts;
use sluice_plan::QueueRule;
use sluice_problem::Reason;

use super::findings::Findings;
use super::node::Node;
use crate::host::capabilities::boot_id;
use crate::store::{Key, Store};

const KEY: Key<InstalledRules> = Key::new("ntuple");
/// Each attempt at a refused edit removes and restores the previous filters, so attempts are rarer than syncs.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// An ntuple filter carries no mark of its owner, so the agent stores the locations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstalledRules {
    /// A reboot clears the NICs, and others may then take the locations.
    boot_id: String,
    /// By interface index.
    locations: BTreeMap<u32, Vec<u32>>,
    /// By interface index, for interfaces that still have their previous filters.
    #[serde(skip)]
    refusals: BTreeMap<u32, Refusal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Refusal {
    rules: Vec<QueueRule>,
    message: String,
    time: Instant,
}

impl Refusal {
    /// Whether it is too early to offer these rules to the driver again.
    fn applies_to(&self, rules: &[QueueRule], now: Instant) -> bool {
        self.rules == rules && now < self.time + RETRY_INTERVAL
    }
}

impl InstalledRules {
    pub(super) fn load(store: &Store) -> InstalledRules {
        let boot_id = boot_id();
        match store.get(KEY) {
            Ok(Some(stored)) if stored.boot_id == boot_id => stored,
            _ => InstalledRules { boot_id, locations: BTreeMap::new(), refusals: BTreeMap::new() },
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.locations.is_empty()
    }

    pub(super) fn sync(&mut self, store: &Store, node: &Node<'_>, findings: &mut Findings) {
        let before = std::mem::take(&mut self.locations);
        let mut refusals = std::mem::take(&mut self.refusals);
        for interface in node.interfaces {
            let selected = node.items_on(interface, &node.steering().queue_rules);
            let installed = before.get(&interface.ifindex).cloned().unwrap_or_default();
            if selected.is_empty() && installed.is_empty() {
                continue;
            }

            let rules: Vec<QueueRule> = selected.iter().flat_map(|(_, rules)| rules).cloned().collect();
            let (locations, refusal) = match refusals.remove(&interface.ifindex) {
                Some(refusal) if refusal.applies_to(&rules, Instant::now()) => (installed, Some(refusal)),
                _ => program(&interface.name, rules, &installed),
            };
            if let Some(refusal) = &refusal {
                for (filter, _) in &selected {
                    findings.reject(
                        node.filter(*filter),
                        &interface.name,
                        Reason::SteeringRefused,
                        &refusal.message,
                    );
                }
            }

            if locations.is_empty() {
                continue;
            }
            self.locations.insert(interface.ifindex, locations);
            if let Some(refusal) = refusal {
                self.refusals.insert(interface.ifindex, refusal);
            }
        }

        if self.locations != before
            && let Err(error) = store.put(KEY, self)
        {
            tracing::warn!(%error, "cannot store the locations of the ntuple filters");
        }
    }

    pub(super) fn remove_all(self, store: &Store, facts: &Facts) -> anyhow::Result<()> {
        for (index, locations) in &self.locations {
            if let Some(nic) = facts.nic(*index) {
                ntuple::set(&nic.name, &[], locations)?;
            }
        }
        Ok(store.remove(KEY)?)
    }
}

/// Replaces the NIC's `installed` filters with `rules`.
/// Returns the locations that Sluice owns afterwards. They can change even if the driver refuses.
fn program(interface: &str, rules: Vec<QueueRule>, installed: &[u32]) -> (Vec<u32>, Option<Refusal>) {
    match ntuple::set(interface, &rules, installed) {
        Ok(locations) => (locations, None),
        Err(error) => {
            if rules.is_empty() {
                tracing::warn!(interface, %error, "cannot remove the ntuple filters");
            }
            (
                error.installed().to_vec(),
                Some(Refusal { rules, message: error.to_string(), time: Instant::now() }),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_rules_are_retried_after_an_edit_or_the_interval() {
        let to_queue = |queue| {
            vec![QueueRule {
                name: "dns".into(),
                queue,
                is_ipv6: false,
                protocol: 17,
                source: None,
                destination: None,
                source_port: Some(53),
                destination_port: None,
            }]
        };
        let time = Instant::now();
        let refusal = Refusal { rules: to_queue(9), message: String::new(), time };
        assert!(refusal.applies_to(&to_queue(9), time + RETRY_INTERVAL / 2));
        assert!(!refusal.applies_to(&to_queue(9), time + RETRY_INTERVAL));
        assert!(!refusal.applies_to(&to_queue(1), time) && !refusal.applies_to(&[], time));
    }
}
