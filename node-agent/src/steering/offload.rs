//! Programs the offloaded filters into each NIC that they select, behind the failsafe's filters.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_datapath::{LocalInterface, ntuple};
use sluice_plan::flower::FlowerFilter;
use sluice_problem::Reason;
use sluice_tc::{Placement, Tc};

use super::findings::Findings;
use super::node::Node;

/// An attempt can drop packets for a moment before the driver refuses it, so refused rules are retried rarely.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The drop rules of each filter, by its UID.
type Drops = BTreeMap<String, Vec<FlowerFilter>>;

/// The interfaces that may have Sluice's flower filters.
pub struct Offloads(BTreeMap<u32, Nic>);

#[derive(Default)]
struct Nic {
    accepted: Drops,
    refused: BTreeMap<String, Refusal>,
}

struct Refusal {
    rules: Vec<FlowerFilter>,
    at: Instant,
    message: String,
}

impl Offloads {
    pub fn new(owned: &BTreeSet<u32>) -> Offloads {
        Offloads(owned.iter().map(|index| (*index, Nic::default())).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub async fn sync(&mut self, tc: &Tc, node: &Node<'_>, findings: &mut Findings) {
        let mut previous = std::mem::take(&mut self.0);
        for interface in node.interfaces {
            let offloads = node.items_on(interface, &node.steering().offloads);
            let mut nic = match previous.remove(&interface.ifindex) {
                Some(nic) => nic,
                None if offloads.is_empty() => continue,
                None => Nic::default(),
            };

            let wanted: Drops = offloads
                .iter()
                .map(|(filter, rules)| (node.filter(*filter).policy.uid.clone(), rules.clone()))
                .collect();
            let failure = nic.program(tc, node, interface, &wanted).await.err();

            for (filter, _) in &offloads {
                let part = node.filter(*filter);
                findings.offload(part, &interface.name);
                let refusal = nic.refused.get(&part.policy.uid).map(|refusal| &refusal.message);
                if let Some(message) = refusal.or(failure.as_ref()) {
                    findings.reject(part, &interface.name, Reason::OffloadRefused, message);
                }
            }
            if offloads.is_empty()
                && let Some(error) = &failure
            {
                tracing::warn!(interface = interface.name, error, "cannot remove the flower filters");
            }

            count_drops(tc, node, interface, &nic.accepted, findings).await;
            // After a failure, the interface may still have filters that the next sync must remove.
            if !offloads.is_empty() || failure.is_some() {
                self.0.insert(interface.ifindex, nic);
            }
        }
    }
}

impl Nic {
    /// Runs [`Nic::reconcile`] against the interface's driver.
    async fn program(
        &mut self,
        tc: &Tc,
        node: &Node<'_>,
        interface: &LocalInterface,
        wanted: &Drops,
    ) -> Result<(), String> {
        let driver = ntuple::driver_name(&interface.name).unwrap_or_default();
        let check = |rules: &[FlowerFilter]| {
            sluice_compile::offload::check_driver(&driver, &with_failsafe(node, rules.to_vec()))
        };
        let set = |drops: Drops| async move {
            let filters = with_failsafe(node, drops.into_values().flatten().collect());
            let result = tc.set_flower(interface.ifindex, &filters, Placement::Hardware).await;
            result.map_err(|error| error.to_string())
        };
        self.reconcile(wanted, Instant::now(), check, set).await
    }

    /// Programs the wanted rules through `set`.
    ///
    /// A filter that the driver refuses keeps its previous rules, and delays neither the other filters nor the failsafe. Rules that
    /// fail `check` are never programmed, and are removed if a change of the failsafe makes them fail it.
    async fn reconcile<F: Future<Output = Result<(), String>>>(
        &mut self,
        wanted: &Drops,
        now: Instant,
        check: impl Fn(&[FlowerFilter]) -> Result<(), String>,
        set: impl Fn(Drops) -> F,
    ) -> Result<(), String> {
        self.accepted.retain(|uid, rules| wanted.contains_key(uid) && check(rules).is_ok());
        self.refused.retain(|uid, refusal| {
            wanted.get(uid) == Some(&refusal.rules) && now < refusal.at + RETRY_INTERVAL
        });
        for (uid, rules) in wanted {
            if let Err(message) = check(rules) {
                self.refused.insert(uid.clone(), Refusal { rules: rules.clone(), at: now, message });
            }
        }

        let is_due = |(uid, rules): &(&String, &Vec<FlowerFilter>)| {
            self.accepted.get(*uid) != Some(rules) && !self.refused.contains_key(*uid)
        };
        let due: Drops =
            wanted.iter().filter(is_due).map(|(uid, rules)| (uid.clone(), rules.clone())).collect();
        // After a restart every filter is due. One attempt for all of them leaves the installed rules in place.
        let all: Drops = self.accepted.clone().into_iter().chain(due.clone()).collect();
        if due.len() > 1 {
            let result = set(all.clone()).await;
            if result.is_ok() {
                self.accepted = all;
                return Ok(());
            }
        }

        for (uid, rules) in due {
            let mut attempt = self.accepted.clone();
            attempt.insert(uid.clone(), rules.clone());
            match set(attempt.clone()).await {
                Ok(()) => self.accepted = attempt,
                Err(message) => {
                    self.refused.insert(uid, Refusal { rules, at: now, message });
                }
            }
        }
        set(self.accepted.clone()).await
    }
}

/// Returns the pass filters that the drop rules need, and then the drop rules.
fn with_failsafe(node: &Node<'_>, drops: Vec<FlowerFilter>) -> Vec<FlowerFilter> {
    let addresses: Vec<IpAddr> = node.addresses.iter().copied().collect();
    let passes = sluice_compile::offload::failsafe(&node.plan.failsafe, &addresses, node.operators);
    [sluice_compile::offload::needed(passes, &drops), drops].concat()
}

async fn count_drops(
    tc: &Tc,
    node: &Node<'_>,
    interface: &LocalInterface,
    accepted: &Drops,
    findings: &mut Findings,
) {
    let drops: Vec<FlowerFilter> = accepted.values().flatten().cloned().collect();
    let counters = tc.flower_counters(interface.ifindex, &drops).await.unwrap_or_default();
    let owners = accepted.iter().flat_map(|(uid, rules)| rules.iter().map(move |rule| (uid, rule.rule)));
    for ((uid, rule), counter) in owners.zip(counters) {
        let part = node.plan.filters.parts.iter().find(|part| part.policy.uid == *uid);
        if let Some(part) = part
            && let Some(name) = part.rules.get(usize::from(rule))
        {
            findings.count_drops(part, name, counter.packets, counter.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const REFUSED: u16 = 99;

    fn drops(filters: &[(&str, u16)]) -> Drops {
        let rules = |rule| vec![FlowerFilter { rule, ..FlowerFilter::default() }];
        filters.iter().map(|(uid, rule)| ((*uid).to_owned(), rules(*rule))).collect()
    }

    #[tokio::test]
    async fn a_refused_filter_keeps_its_rules_and_delays_no_other() {
        let (installed, refusals) = (RefCell::new(Drops::new()), RefCell::new(0));
        let driver = |drops: Drops| {
            let refuses = drops.values().flatten().any(|filter| filter.rule == REFUSED);
            if refuses {
                *refusals.borrow_mut() += 1;
            } else {
                installed.replace(drops);
            }
            std::future::ready(if refuses { Err("the table is full".to_owned()) } else { Ok(()) })
        };
        let (mut nic, start) = (Nic::default(), Instant::now());
        for (seconds, wanted, expected, attempts) in [
            (0, &[("a", 1), ("b", 1)][..], &[("a", 1), ("b", 1)][..], 0),
            (5, &[("a", 1), ("b", REFUSED)], &[("a", 1), ("b", 1)], 1),
            (10, &[("a", 2), ("b", REFUSED)], &[("a", 2), ("b", 1)], 1),
            (15, &[("b", REFUSED)], &[("b", 1)], 1),
            (70, &[("b", REFUSED)], &[("b", 1)], 2),
            (75, &[], &[], 2),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(nic.reconcile(&drops(wanted), now, |_| Ok(()), driver).await, Ok(()));
            assert_eq!(
                (&*installed.borrow(), *refusals.borrow()),
                (&drops(expected), attempts),
                "at {seconds} s"
            );
            assert_eq!(nic.refused.contains_key("b"), wanted.contains(&("b", REFUSED)));
        }
    }

    #[tokio::test]
    async fn rules_that_begin_to_endanger_the_failsafe_are_removed() {
        let installed = RefCell::new(Drops::new());
        let driver = |drops: Drops| {
            installed.replace(drops);
            std::future::ready(Ok(()))
        };
        let (mut nic, wanted, now) = (Nic::default(), drops(&[("a", 1), ("b", 2)]), Instant::now());
        nic.reconcile(&wanted, now, |_| Ok(()), driver).await.unwrap();
        assert_eq!(*installed.borrow(), wanted);
        let check =
            |rules: &[FlowerFilter]| if rules[0].rule == 2 { Err("overlap".to_owned()) } else { Ok(()) };
        nic.reconcile(&wanted, now, check, driver).await.unwrap();
        assert_eq!((&*installed.borrow(), &*nic.refused["b"].message), (&drops(&[("a", 1)]), "overlap"));
    }
}
