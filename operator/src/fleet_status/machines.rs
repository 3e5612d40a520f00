//! Describes each node as a [`Machine`], and adds the warnings about whole machines to the statuses of their filters.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_lint::Warning;
use sluice_lint::machine::{ContainerNetwork, Family, Interface, Machine, Regions};
use sluice_policy::{Filter, Hook};
use sluice_proto::v1::{Nic, PolicyVerdict};
use sluice_status::Detail;

use super::FleetStatus;

/// Limits the work after an edit in a fleet whose nodes all differ.
const MAX_LAYOUTS: usize = 256;
/// The longest chain of stacked devices that is followed, such as a VLAN on a bridge on a bond.
const MAX_NESTING: usize = 4;
/// The depth at which only the interface itself counts.
const NO_NESTING: usize = 0;

/// Everything that a machine's warnings follow from.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Layout<Uid = String> {
    /// The uid and the generation of each filter.
    filters: Vec<(Uid, i64)>,
    interfaces: Vec<Interface>,
    families: Vec<Family>,
    /// Each node has its own pod network, so these count only beside an outgoing filter that matches sources.
    container_networks: Vec<ContainerNetwork>,
    filters_only_ethernet: bool,
}

impl FleetStatus {
    /// Returns the node's XdpFilters on the interfaces where its agent reports them.
    pub fn machine(&self, name: &str) -> Option<Machine<'_>> {
        self.machine_with(name, is_filtered)
    }

    /// Returns every layout, with each filter only on the interfaces to which it is attached. A Pass on a lower device skips no
    /// filter of an upper one.
    pub fn attached_machines(&self) -> Vec<Machine<'_>> {
        let mut seen = BTreeSet::<Layout<&str>>::new();
        let machines = self.nodes.keys().filter_map(|name| {
            self.machine_with(name, |nic, all, verdict| is_filtered_within(nic, all, verdict, NO_NESTING))
        });
        machines.filter(|machine| seen.insert(layout(machine))).collect()
    }

    fn machine_with(
        &self,
        name: &str,
        applies: fn(&Nic, &[Nic], &PolicyVerdict) -> bool,
    ) -> Option<Machine<'_>> {
        let (name, node) = self.nodes.get_key_value(name)?;
        let assigned = self.addresses.node_filters.get(name)?.iter();
        let (filters, verdicts): (Vec<&Filter>, Vec<&PolicyVerdict>) =
            assigned.filter_map(|filter| Some((&**filter, node.policies.get(&filter.object.uid)?))).unzip();

        let nics = &node.facts.nics;
        let interface = |nic: &Nic| Interface {
            name: nic.name.clone(),
            is_outward: is_outward(nic),
            lacks_ethernet: nic.mac.is_empty(),
            filters: (0..verdicts.len()).filter(|position| applies(nic, nics, verdicts[*position])).collect(),
        };
        let interfaces = nics
            .iter()
            .map(interface)
            .filter(|interface| interface.is_outward || !interface.filters.is_empty())
            .collect();

        let addresses = node.facts.addresses.iter().filter_map(|text| text.parse().ok()).collect();
        let supports_other_links =
            node.capabilities.as_ref().is_some_and(|capabilities| capabilities.without_ethernet);
        Some(Machine {
            name,
            filters,
            interfaces,
            addresses,
            container_networks: container_networks(nics, &self.addresses.pod_ranges),
            filters_only_ethernet: !supports_other_links,
        })
    }

    /// Groups these nodes by their layout, and returns one machine with the names of each group.
    pub fn machine_groups<'a>(
        &'a self,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<(Machine<'a>, Vec<&'a str>)> {
        let mut groups = BTreeMap::<Layout<&str>, (Machine, Vec<&str>)>::new();
        for machine in names.filter_map(|name| self.machine(name)) {
            let name = machine.name;
            let (_, group) = groups.entry(layout(&machine)).or_insert((machine, Vec::new()));
            group.push(name);
        }
        groups.into_values().take(MAX_LAYOUTS).collect()
    }

    /// Returns the first node of each layout.
    pub fn distinct_machines(&self) -> impl Iterator<Item = Machine<'_>> {
        let mut seen = BTreeSet::<Layout<&str>>::new();
        let machines = self.nodes.keys().filter_map(|name| self.machine(name));
        machines.filter(move |machine| seen.insert(layout(machine))).take(MAX_LAYOUTS)
    }
}

fn layout<'a, Uid: From<&'a str>>(machine: &Machine<'a>) -> Layout<Uid> {
    let versions =
        machine.filters.iter().map(|filter| (filter.object.uid.as_str().into(), filter.object.generation));
    let matches_outgoing_sources = machine.filters.iter().any(|filter| {
        filter.hook == Hook::TcEgress && filter.rules.iter().any(|rule| rule.matches.sources.is_some())
    });
    Layout {
        filters: versions.collect(),
        interfaces: machine.interfaces.clone(),
        families: machine.families(),
        container_networks: if matches_outgoing_sources {
            machine.container_networks.clone()
        } else {
            Vec::new()
        },
        filters_only_ethernet: machine.filters_only_ethernet,
    }
}

/// Returns the networks behind the node's bridges, and then the cluster's private pod ranges.
fn container_networks(nics: &[Nic], pod_ranges: &[IpNet]) -> Vec<ContainerNetwork> {
    let mut networks = Vec::new();
    for nic in nics {
        let prefixes = nic.details.iter().flat_map(|details| &details.container_networks);
        for prefix in prefixes.filter_map(|text| text.parse().ok()) {
            networks.push(ContainerNetwork { prefix, bridge: Some(nic.name.clone()) });
        }
    }
    // Cilium may masquerade in its own program, which runs after the filters.
    if nics.iter().any(|nic| nic.name == "cilium_host") {
        return networks;
    }
    for range in pod_ranges {
        if let IpNet::V4(prefix) = *range
            && prefix.addr().is_private()
        {
            networks.push(ContainerNetwork { prefix, bridge: None });
        }
    }
    networks
}

/// Whether the interface has a default route, or is up and leads out of the machine.
pub fn is_outward(nic: &Nic) -> bool {
    nic.default_route || (nic.up && nic.details.as_ref().is_some_and(|details| details.outward))
}

/// Whether the policy sees the interface's packets: on itself, on a VLAN's parent, or on all ports of a bond or bridge.
pub fn is_filtered(nic: &Nic, all: &[Nic], verdict: &PolicyVerdict) -> bool {
    // Nodes can have hundreds of inner interfaces, so the devices below those are not searched.
    is_filtered_within(nic, all, verdict, if is_outward(nic) { MAX_NESTING } else { NO_NESTING })
}

/// Like [`is_filtered`], but searches only `depth` levels of devices below the interface.
fn is_filtered_within(nic: &Nic, all: &[Nic], verdict: &PolicyVerdict, depth: usize) -> bool {
    if verdict.interfaces.iter().any(|interface| interface.name == nic.name && !interface.mode.is_empty()) {
        return true;
    }
    let Some(depth) = depth.checked_sub(1) else { return false };
    let is_below = |other: &&Nic| {
        let is_vlan_parent = nic.details.as_ref().is_some_and(|details| details.vlan_parent == other.name);
        let is_port = other.details.as_ref().is_some_and(|details| details.controller == nic.name);
        // The taps of a bridge lead to local virtual machines.
        is_vlan_parent || (is_port && other.driver != "tun")
    };
    let mut below = all.iter().filter(is_below).peekable();
    below.peek().is_some() && below.all(|other| is_filtered_within(other, all, verdict, depth))
}

/// Evaluates each layout once, and again only after it has changed.
#[derive(Debug, Default)]
pub struct MachineWarnings {
    regions: Regions,
    /// By the name and the layout of a node, the warnings with the names of their filters.
    cached: BTreeMap<(String, Layout), Vec<(String, Warning)>>,
}

impl MachineWarnings {
    pub fn add_to(&mut self, status: &mut FleetStatus) {
        let mut previous = std::mem::take(&mut self.cached);
        if self.regions != status.addresses.regions {
            self.regions = status.addresses.regions.clone();
            previous.clear();
        }
        for machine in status.distinct_machines() {
            let key = (machine.name.to_owned(), layout(&machine));
            let warnings = previous.remove(&key).unwrap_or_else(|| {
                let warnings = machine.warnings(&self.regions).into_iter();
                warnings.map(|(filter, warning)| (filter.object.name.clone(), warning)).collect()
            });
            self.cached.insert(key, warnings);
        }
        self.copy_to_filters(status);
    }

    /// Adds the cached warnings to the filters' statuses. A warning that several layouts share appears once.
    fn copy_to_filters(&self, status: &mut FleetStatus) {
        let mut seen = BTreeSet::new();
        for (name, warning) in self.cached.values().flatten() {
            if seen.insert((name, &warning.rule, warning.reason))
                && let Some((input, _)) = status.objects.get_mut(&ObjectKey::new(Kind::XdpFilter, "", name))
                && input.rejection.is_none()
                && let Detail::Filter(filter) = &mut input.detail
            {
                filter.warnings.push(warning.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::{InterfaceState, NicDetails};

    use super::*;

    #[test]
    fn a_vlan_on_a_bond_is_filtered_by_the_devices_below_it() {
        let nic = |name: &str, controller: &str, parent: &str| {
            let details = NicDetails {
                controller: controller.into(),
                vlan_parent: parent.into(),
                ..NicDetails::default()
            };
            Nic { name: name.into(), default_route: name == "vlan", details: Some(details), ..Nic::default() }
        };
        let all =
            [nic("vlan", "", "bond"), nic("bond", "", ""), nic("eth0", "bond", ""), nic("eth1", "bond", "")];
        for (names, expected) in [("vlan", true), ("bond", true), ("eth0 eth1", true), ("eth0", false)] {
            let state = |name: &str| InterfaceState {
                name: name.into(),
                mode: "native".into(),
                ..InterfaceState::default()
            };
            let verdict = PolicyVerdict {
                interfaces: names.split(' ').map(state).collect(),
                ..PolicyVerdict::default()
            };
            assert_eq!(is_filtered(&all[0], &all, &verdict), expected, "{names}");
        }
    }
}
