//! Judges all filters of a machine together. `lint`, the status, `why` and `nodes` share this evaluation.

mod chain;
mod closed;
mod families;
mod masquerade;
mod ports;
pub(crate) mod reachability;
mod selectors;
mod sources;

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_policy::{AttachMode, Filter, Hook};
use sluice_problem::Reason;

use crate::direction::Direction;
use crate::warning::Warning;
pub(crate) use chain::Chain;
pub use closed::VipRules;
pub use families::{Family, Regions};
pub use masquerade::ContainerNetwork;
pub use ports::{Opening, PortContext};
pub use selectors::{fits_pattern, selects};

#[derive(Clone, Debug, Default)]
pub struct Machine<'a> {
    /// Appears in messages.
    pub name: &'a str,
    /// In any order.
    pub filters: Vec<&'a Filter>,
    pub interfaces: Vec<Interface>,
    /// Its own addresses, as far as they are known.
    pub addresses: Vec<IpAddr>,
    pub container_networks: Vec<ContainerNetwork>,
    /// Its agent or its kernel is too old to filter an interface without Ethernet.
    pub filters_only_ethernet: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interface {
    pub name: String,
    /// Other machines reach the machine through it.
    pub is_outward: bool,
    /// It is a VPN device or an IP tunnel, where XDP cannot run.
    pub lacks_ethernet: bool,
    /// The positions in [`Machine::filters`] of the filters that see its packets.
    pub filters: Vec<usize>,
}

/// Returns the key that sorts filters in the order in which they run on an Ethernet interface.
pub fn run_order(filter: &Filter) -> impl Ord + use<'_> {
    run_order_at(filter.hook, filter)
}

fn run_order_at(hook: Hook, filter: &Filter) -> impl Ord + use<'_> {
    let hook_position = [Hook::Xdp, Hook::TcIngress, Hook::TcEgress].iter().position(|other| *other == hook);
    // Within a hook, offloaded filters run first.
    (hook_position, filter.attach != AttachMode::Offload, filter.run_order())
}

impl Interface {
    /// Without Ethernet, the filters of both incoming hooks run at tc ingress.
    fn hook_of(&self, filter: &Filter) -> Hook {
        if self.lacks_ethernet && filter.hook == Hook::Xdp { Hook::TcIngress } else { filter.hook }
    }

    fn run_order<'f>(&self, filter: &'f Filter) -> impl Ord + use<'f> {
        run_order_at(self.hook_of(filter), filter)
    }
}

impl<'a> Machine<'a> {
    pub fn outward(&self) -> impl Iterator<Item = &Interface> {
        self.interfaces.iter().filter(|interface| interface.is_outward)
    }

    /// Returns the families of its addresses, or both if none is known.
    pub fn families(&self) -> Vec<Family> {
        let has_address =
            |family: &Family| self.addresses.iter().any(|address| Family::of(*address) == *family);
        Family::ALL.into_iter().filter(|family| self.addresses.is_empty() || has_address(family)).collect()
    }

    /// Returns the warnings that no filter shows by itself. A rule can get the same reason for several interfaces.
    pub fn warnings(&self, regions: &Regions) -> Vec<(&'a Filter, Warning)> {
        let mut warnings = Vec::new();
        for interface in self.distinct_interfaces() {
            for direction in Direction::ALL {
                let chain = Chain::of(self, interface, direction);
                warnings.extend(reachability::between(&chain));
                for family in self.families() {
                    warnings.extend(families::warnings(&chain, family, regions));
                }
            }
        }
        warnings.extend(self.open_interfaces());
        warnings.extend(masquerade::warnings(self));
        warnings
    }

    /// Returns the ports to which connections can be opened through the interface. `None` if it has too many rules for a summary.
    pub fn open_ports(
        &self,
        interface: &Interface,
        direction: Direction,
        context: &PortContext,
    ) -> Option<Vec<Opening>> {
        ports::openings(self, interface, direction, context)
    }

    /// Whether an enforced filter sees the interface's packets of this direction.
    pub fn is_filtered(&self, interface: &Interface, direction: Direction) -> bool {
        !Chain::of(self, interface, direction).filters.is_empty()
    }

    /// Returns one interface for each combination of filters.
    fn distinct_interfaces(&self) -> impl Iterator<Item = &Interface> {
        let mut seen = BTreeSet::new();
        self.interfaces
            .iter()
            .filter(move |interface| seen.insert((&interface.filters, interface.lacks_ethernet)))
    }

    /// Returns the different chains that lead to `filter` at its hook. Each ends with that filter.
    pub(crate) fn chains_to(&self, filter: &Filter) -> Vec<Chain<'a>> {
        self.distinct_interfaces().filter_map(|interface| Chain::up_to(filter, self, interface)).collect()
    }

    /// Whether one of the `earlier` filters runs before `filter` on all of its interfaces. `None` if it has no interface here.
    pub fn is_always_behind(&self, filter: &Filter, earlier: &[&Filter]) -> Option<bool> {
        let chains = self.chains_to(filter);
        if chains.is_empty() {
            return None;
        }
        let is_earlier = |member: &&Filter| earlier.iter().any(|other| other.object == member.object);
        Some(chains.iter().all(|chain| chain.filters.iter().any(is_earlier)))
    }

    fn filterable_outward(&self) -> impl Iterator<Item = &Interface> {
        self.outward().filter(|interface| !(interface.lacks_ethernet && self.filters_only_ethernet))
    }

    /// Warns if some outward interfaces have an allow-list and others have none.
    fn open_interfaces(&self) -> Option<(&'a Filter, Warning)> {
        let mut allow_list = None;
        let mut open = Vec::new();
        for interface in self.filterable_outward() {
            let chain = Chain::of(self, interface, Direction::Incoming);
            let catch_all_steps: Vec<_> =
                chain.steps.iter().filter(|step| step.decides_everything()).collect();
            if catch_all_steps.is_empty() {
                open.push(interface.name.as_str());
            }
            let dropping = catch_all_steps.iter().find(|step| step.rule.action.drops());
            allow_list = allow_list.or(dropping.map(|step| step.filter));
        }
        let allow_list = allow_list?;
        if open.is_empty() {
            return None;
        }
        let message = format!(
            "no allow-list covers the outward interfaces {} of node {}, so their ports stay open: remove \
             spec.interfaces, or mark them as trusted with a last filter whose defaultAction is Pass",
            open.join(", "),
            self.name
        );
        Some((allow_list, Warning { rule: None, reason: Reason::InterfaceOpen, message }))
    }
}
