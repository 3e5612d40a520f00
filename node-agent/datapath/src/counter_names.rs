//! Names the counters of a plan's entries, VIPs and targets.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use sluice_abi::{DEFAULT_ENTRY, ESTABLISHED_ENTRY, Entry, EntryAction, MALFORMED_ENTRY};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{BalancerPart, FilterPart, NodePlan, VipRef};

use crate::balancer::BalancerSlots;
use crate::error::{Error, Result};
use crate::slots::{SlotKey, SlotTable};
use crate::{sets, validate};

/// The owners of a plan's counters, in the order of the kernel's slot tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CounterNames {
    /// By entry.
    pub entries: Vec<SlotKey>,
    /// By `Vip::slot`.
    pub vips: Vec<SlotKey>,
    /// By target.
    pub targets: Vec<SlotKey>,
    /// Each distinct VIP address of each balancer.
    pub addresses: Vec<SlotKey>,
    /// By rate limit. These rules also appear in `entries`.
    pub limits: Vec<SlotKey>,
    /// By the set's bit number.
    pub sets: Vec<SlotKey>,
    /// Each standby defence of each protection.
    pub standby: Vec<SlotKey>,
}

impl CounterNames {
    pub fn of(plan: &NodePlan) -> Result<CounterNames> {
        let entries: Vec<Entry> = validate::elements("entries", &plan.filters.tables.entries)?;
        let mut names =
            CounterNames { entries: entry_names(&plan.filters.parts, &entries)?, ..CounterNames::default() };
        names.limits = limit_names(&entries, &names.entries);
        names.sets = plan.sets.iter().map(|name| sets::key(name)).collect();
        for standby in &plan.standby {
            let counters = standby.armable().map(|defence| defence.counter().to_owned());
            names.standby.extend(counters.map(|name| key(&standby.protection, name)));
        }
        for part in &plan.balancers.parts {
            names.vips.extend(part.vips.iter().map(|vip| key(&part.policy.uid, vip_name(vip))));
            for address in part.addresses() {
                names.addresses.push(key(&part.policy.uid, address.to_string()));
            }
            for target in &part.targets {
                names.targets.push(key(&part.policy.uid, target_name(part, target.vip, target.backend)?));
            }
        }
        Ok(names)
    }

    pub fn all(&self) -> BTreeSet<SlotKey> {
        [&self.entries, &self.vips, &self.targets, &self.addresses, &self.standby]
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }

    /// Looks up the balancers' counters in a table that has all of them.
    pub(crate) fn balancer_slots(&self, table: &SlotTable) -> BalancerSlots {
        let slots = |keys: &[SlotKey]| keys.iter().filter_map(|key| table.get(key)).collect();
        BalancerSlots {
            vips: slots(&self.vips),
            targets: slots(&self.targets),
            addresses: slots(&self.addresses),
        }
    }

    /// Returns the rules that have a rate limit.
    pub fn limiting(&self) -> BTreeSet<SlotKey> {
        self.limits.iter().cloned().collect()
    }
}

/// The name of one entry of a filter.
pub fn entry_name(part: &FilterPart, entry: &Entry) -> Option<String> {
    match entry.rule {
        DEFAULT_ENTRY => Some("_default".into()),
        MALFORMED_ENTRY => Some("_malformed".into()),
        ESTABLISHED_ENTRY => Some("_established".into()),
        rule => part.rules.get(usize::from(rule)).cloned(),
    }
}

fn entry_names(parts: &[FilterPart], entries: &[Entry]) -> Result<Vec<SlotKey>> {
    let mut names = Vec::with_capacity(entries.len());
    for entry in entries {
        let without_rule =
            || Error::InvalidPlan { table: "entries", detail: format!("{entry:?} has no rule") };
        let part = parts.get(usize::from(entry.filter)).ok_or_else(without_rule)?;
        let name = entry_name(part, entry).ok_or_else(without_rule)?;
        names.push(key(&part.policy.uid, name));
    }
    Ok(names)
}

/// Returns the rule of each rate limit, in the order of the plan's limits.
fn limit_names(entries: &[Entry], entry_names: &[SlotKey]) -> Vec<SlotKey> {
    let named_entries = entries.iter().zip(entry_names);
    let mut limits: Vec<_> =
        named_entries.filter(|(entry, _)| entry.action == EntryAction::RateLimit as u8).collect();
    limits.sort_by_key(|(entry, _)| entry.setting);
    // The entries of one rule share a limit.
    limits.dedup_by_key(|(entry, _)| entry.setting);
    limits.into_iter().map(|(_, name)| name.clone()).collect()
}

fn target_name(part: &BalancerPart, vip: u32, backend: IpAddr) -> Result<String> {
    let vip = part.vips.get(vip as usize).ok_or_else(|| Error::InvalidPlan {
        table: "targets",
        detail: format!(
            "backend {backend} of {} refers to VIP {vip}, which does not exist",
            part.policy.name
        ),
    })?;
    Ok(format!("{}>{backend}", vip_name(vip)))
}

fn vip_name(vip: &VipRef) -> String {
    let protocol = match vip.protocol {
        TCP => "TCP".into(),
        UDP => "UDP".into(),
        other => other.to_string(),
    };
    format!("{}/{protocol}", SocketAddr::new(vip.address, vip.port))
}

fn key(policy: &str, name: String) -> SlotKey {
    SlotKey { policy: policy.into(), name }
}

#[cfg(test)]
mod tests {
    use sluice_plan::{Balancers, PolicyRef, TargetRef};

    use super::*;

    #[test]
    fn vips_and_backends_of_both_families_have_names() {
        let vip = |address: &str, protocol| VipRef {
            address: address.parse().expect("an address"),
            port: 443,
            protocol,
            name: "https".into(),
        };
        let part = BalancerPart {
            policy: PolicyRef { uid: "u".into(), ..PolicyRef::default() },
            balances: true,
            interfaces: Default::default(),
            vips: vec![vip("192.0.2.10", 6), vip("2001:db8::10", 17)],
            targets: vec![TargetRef {
                vip: 1,
                backend: "2001:db8::1".parse().expect("an address"),
                healthy: true,
            }],
            ..BalancerPart::default()
        };
        let balancers = Balancers { parts: vec![part], ..Balancers::default() };
        let names = CounterNames::of(&NodePlan { balancers, ..NodePlan::default() }).expect("a sound plan");
        assert_eq!(names.vips[0].name, "192.0.2.10:443/TCP");
        assert_eq!(names.vips[1].name, "[2001:db8::10]:443/UDP");
        assert_eq!(names.targets[0].name, "[2001:db8::10]:443/UDP>2001:db8::1");
    }
}
