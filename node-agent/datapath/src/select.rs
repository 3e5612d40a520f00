//! Selects the policies of a plan that apply to each of this node's interfaces.

mod balancers;
mod incoming_flows;
mod interface;
mod stand_ins;
mod stripped_tags;
mod without_ethernet;

use std::collections::BTreeSet;

use sluice_abi::{Feature, WORDS};
use sluice_plan::{AttachMode, Hook, Interfaces, NodePlan};
use sluice_problem::Problem;

use crate::balancer::{BalancerMask, Site};
use crate::error::Error;
use crate::validate::mask;
use without_ethernet::hook_on;

pub use incoming_flows::filters_needing_incoming_flows;
pub use interface::{LocalInterface, selects};
pub use stand_ins::{lost_stand_in, stand_ins};
pub use stripped_tags::matches_on_tags;
pub use without_ethernet::has_optional_xdp_parts;

/// The policies to run at one hook of an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    pub interface: LocalInterface,
    pub variant: Variant,
    pub attach: AttachMode,
    /// Positions of the filters and of the balancers in the plan.
    pub filters: Vec<usize>,
    pub balancers: Vec<usize>,
    /// Filters that select the interface and cannot run on it completely. Only one that runs in part is also in `filters`.
    pub excluded: Vec<Exclusion>,
}

/// A filter that is left out of an interface's program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exclusion {
    /// Position of the filter in the plan.
    pub filter: usize,
    pub problem: Problem,
}

/// The parameters that distinguish the programs of one plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variant {
    pub hook: Hook,
    /// Bits of the rows that belong to the filters that select the interface.
    pub entries: [u64; WORDS],
    pub balancers: BalancerMask,
    /// The interface balances, or may carry tunnels to backends on this node.
    pub has_image: bool,
    /// See [`LoadSpec::bound_to`](crate::load::LoadSpec::bound_to).
    pub bound_to: Option<u32>,
    /// An XdpProtection selects the interface.
    pub samples: bool,
    /// See [`LoadSpec::has_later_program`](crate::load::LoadSpec::has_later_program).
    pub has_later_program: bool,
    /// See [`LoadSpec::records_incoming`](crate::load::LoadSpec::records_incoming).
    pub records_incoming: bool,
    /// See [`LoadSpec::without_ethernet`](crate::load::LoadSpec::without_ethernet).
    pub without_ethernet: bool,
}

/// Attach modes that exclude each other on one interface, and the names of the filters that ask for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    pub interface: LocalInterface,
    pub native: String,
    pub generic: String,
}

impl Selection {
    pub fn attach_point(&self) -> AttachPoint {
        (self.interface.ifindex, self.variant.hook)
    }

    /// Whether the program runs behind a root. The kernel allows no tail call to a device-bound program. The interfaces of pods
    /// have no NIC to reset, and share one program instead of taking hundreds of roots.
    pub fn has_root(&self) -> bool {
        self.variant.hook == Hook::Xdp && self.variant.bound_to.is_none() && !self.interface.is_of_pod
    }

    pub fn exclude(&mut self, plan: &NodePlan, exclusion: Exclusion) {
        self.filters.retain(|filter| *filter != exclusion.filter);
        self.variant = self.variant.with_filters(plan, &self.filters);
        self.excluded.push(exclusion);
    }

    /// Leaves out only these entries of the filter. In a plan with trees, entries share bits, so it leaves out the whole filter.
    pub fn exclude_entries(&mut self, plan: &NodePlan, entries: &[usize], exclusion: Exclusion) {
        if plan.filters.tables.features & Feature::Large.bits() != 0 {
            return self.exclude(plan, exclusion);
        }
        for entry in entries {
            self.variant.entries[entry / 64] &= !(1 << (entry % 64));
        }
        self.excluded.push(exclusion);
    }

    pub fn runs_completely(&self, filter: usize) -> bool {
        self.filters.contains(&filter) && self.excluded.iter().all(|exclusion| exclusion.filter != filter)
    }
}

impl Variant {
    /// Narrows the variant to the filters at these positions of the plan.
    pub fn with_filters(self, plan: &NodePlan, filters: &[usize]) -> Variant {
        let samples = filters.iter().any(|position| plan.filters.parts[*position].is_sampled());
        let kept = mask(plan, |position| filters.contains(&position));
        Variant { entries: std::array::from_fn(|word| self.entries[word] & kept[word]), samples, ..self }
    }
}

/// An interface index and a hook.
pub type AttachPoint = (u32, Hook);

const HOOKS: [Hook; 3] = [Hook::Xdp, Hook::TcIngress, Hook::TcEgress];

impl Conflict {
    /// Returns the XDP hook of the interface, because only XDP has modes.
    pub fn attach_point(&self) -> AttachPoint {
        (self.interface.ifindex, Hook::Xdp)
    }

    /// Whether the conflict blocks a policy with this hook and interface selection.
    pub fn concerns(&self, hook: Hook, wanted: &Interfaces) -> bool {
        hook == Hook::Xdp && selects(wanted, &self.interface)
    }

    pub fn error(&self) -> Error {
        Error::AttachModeConflict {
            interface: self.interface.name.clone(),
            native: self.native.clone(),
            generic: self.generic.clone(),
        }
    }
}

/// Returns the uid of each BGP peer with the interface that leads to it. [`select`] must run again when they change.
pub fn router_links(plan: &NodePlan, site: &Site) -> Vec<(String, u32)> {
    balancers::router_interfaces(&plan.bgp_peers, site)
        .map(|(peer, index)| (peer.uid.clone(), index))
        .collect()
}

/// Returns the policies to run on each interface and hook that at least one policy needs. `without_xdp` has the indexes of the
/// interfaces whose XDP filters also run at tc ingress.
pub fn select(
    plan: &NodePlan,
    interfaces: &[LocalInterface],
    site: &Site,
    without_xdp: &BTreeSet<u32>,
) -> Vec<std::result::Result<Selection, Box<Conflict>>> {
    let balancer_interfaces: Vec<_> = plan
        .balancers
        .parts
        .iter()
        .map(|part| balancers::interfaces(part, &plan.bgp_peers, interfaces, site))
        .collect();
    let recording = incoming_flows::recording_interfaces(plan, interfaces);
    let mut selections = Vec::new();
    // The program recognises test runs by the loopback's index, so it must never be attached there.
    for interface in interfaces.iter().filter(|interface| !interface.is_loopback()) {
        // A load balancer forwards its packets in XDP, so they would never meet a filter at tc.
        let has_balancer = balancer_interfaces.iter().any(|indexes| indexes.contains(&interface.ifindex));
        let moved =
            if has_balancer { Vec::new() } else { stripped_tags::filters_moving_to_tc(plan, interface) };
        for hook in HOOKS {
            let mut filters = filters_at(plan, interface, hook);
            match hook {
                Hook::Xdp => filters.retain(|filter| !moved.contains(filter)),
                Hook::TcIngress => {
                    filters.extend(&moved);
                    if without_xdp.contains(&interface.ifindex) {
                        filters.extend(stand_ins(plan, interface));
                    }
                    filters.sort_unstable();
                    filters.dedup();
                }
                Hook::TcEgress => {}
            }
            let needs_interface =
                |position: &usize| balancer_interfaces[*position].contains(&interface.ifindex);
            let balancers: Vec<usize> = if hook == Hook::Xdp {
                (0..balancer_interfaces.len()).filter(needs_interface).collect()
            } else {
                Vec::new()
            };
            let records_incoming = hook == Hook::TcIngress && recording.contains(&interface.ifindex);
            if !filters.is_empty() || !balancers.is_empty() || records_incoming {
                let without_ethernet = interface.without_ethernet && hook != Hook::Xdp;
                let variant = Variant { hook, records_incoming, without_ethernet, ..Variant::default() };
                selections.push(new_selection(plan, interface, variant, filters, balancers));
            }
        }
    }
    selections
}

/// Returns an error for each name that this node lacks, or one error if the selection matches no interface.
pub fn missing(wanted: &Interfaces, interfaces: &[LocalInterface]) -> Vec<Error> {
    let absent = |name: &&String| !interfaces.iter().any(|interface| interface.has_name(name));
    let names = wanted.names.iter().filter(absent);
    let mut errors: Vec<_> = names.map(|name| Error::InterfaceMissing { interface: name.clone() }).collect();
    if errors.is_empty() && !interfaces.iter().any(|interface| selects(wanted, interface)) {
        errors.push(Error::NothingSelected { selection: describe(wanted) });
    }
    errors
}

fn new_selection(
    plan: &NodePlan,
    interface: &LocalInterface,
    mut variant: Variant,
    filters: Vec<usize>,
    balancers: Vec<usize>,
) -> std::result::Result<Selection, Box<Conflict>> {
    // Begin with all entries, because `with_filters` only removes some.
    variant.entries = [u64::MAX; WORDS];
    variant.has_image = !balancers.is_empty();
    variant = variant.with_filters(plan, &filters);
    variant.balancers = BalancerMask::of(&plan.balancers.parts, &balancers);
    let filter_with_mode = |mode| {
        filters.iter().map(|position| &plan.filters.parts[*position]).find(move |part| part.attach == mode)
    };
    let attach = match (filter_with_mode(AttachMode::Native), filter_with_mode(AttachMode::Generic)) {
        (Some(native), Some(generic)) => {
            return Err(Box::new(Conflict {
                interface: interface.clone(),
                native: native.policy.name.clone(),
                generic: generic.policy.name.clone(),
            }));
        }
        (Some(_), None) => AttachMode::Native,
        (None, Some(_)) => AttachMode::Generic,
        (None, None) => AttachMode::Auto,
    };
    Ok(Selection { interface: interface.clone(), variant, attach, filters, balancers, excluded: Vec::new() })
}

/// Returns the positions of the filters that run at this hook of the interface.
fn filters_at(plan: &NodePlan, interface: &LocalInterface, hook: Hook) -> Vec<usize> {
    let mut positions = Vec::new();
    for (position, part) in plan.filters.parts.iter().enumerate() {
        let is_offloaded = plan.filters.tables.steering.is_offloaded(position);
        if selects(&part.interfaces, interface) && hook_on(interface, plan, position) == hook && !is_offloaded
        {
            positions.push(position);
        }
    }
    positions
}

fn describe(wanted: &Interfaces) -> String {
    if wanted.outward {
        return "the default, which is every outward interface".into();
    }
    let mut parts = Vec::new();
    if !wanted.patterns.is_empty() {
        parts.push(format!("the patterns {}", wanted.patterns.join(", ")));
    }
    if wanted.default_route {
        parts.push("the default route".into());
    }
    if parts.is_empty() { "the selection".into() } else { parts.join(" or ") }
}

#[cfg(test)]
mod tests {
    use sluice_plan::{FilterPart, Filters, PolicyRef};

    use super::*;

    fn part(
        name: &str,
        entries: std::ops::Range<u16>,
        interfaces: Interfaces,
        attach: AttachMode,
    ) -> FilterPart {
        let policy = PolicyRef { name: name.into(), ..PolicyRef::default() };
        FilterPart {
            spares_flows: false,
            unlogged: Vec::new(),
            policy,
            interfaces,
            attach,
            hook: Hook::Xdp,
            audit: false,
            first: entries.start,
            end: entries.end,
            rules: Vec::new(),
        }
    }

    fn interface(name: &str, ifindex: u32, default_route: bool) -> LocalInterface {
        LocalInterface { name: name.into(), ifindex, default_route, mtu: 1500, ..LocalInterface::default() }
    }

    fn named(names: &[&str]) -> Interfaces {
        Interfaces { names: names.iter().map(|name| name.to_string()).collect(), ..Interfaces::default() }
    }

    fn patterns(patterns: &[&str]) -> Interfaces {
        Interfaces {
            patterns: patterns.iter().map(|name| name.to_string()).collect(),
            ..Interfaces::default()
        }
    }

    fn plan(parts: Vec<FilterPart>) -> NodePlan {
        NodePlan { filters: Filters { parts, ..Filters::default() }, ..NodePlan::default() }
    }

    #[test]
    fn names_patterns_and_the_default_route_select() {
        let default_route = Interfaces { default_route: true, ..Interfaces::default() };
        let plan = plan(vec![
            part("a", 0..2, named(&["eth0"]), AttachMode::Auto),
            part("b", 2..3, patterns(&["eth[0-9]"]), AttachMode::Native),
            part("c", 3..66, default_route, AttachMode::Auto),
        ]);
        let all = [interface("eth0", 2, false), interface("eth1", 3, true), interface("wlan0", 4, false)];
        let selected: Vec<_> = select(&plan, &all, &Site::default(), &BTreeSet::new())
            .into_iter()
            .map(|s| s.expect("no conflict"))
            .collect();
        assert_eq!(selected.len(), 2);
        assert_eq!((selected[0].interface.name.as_str(), selected[0].variant.entries[0]), ("eth0", 0b111));
        assert_eq!(selected[1].variant.entries[..2], [!0b11, 0b11]);
        assert_eq!(selected[1].attach, AttachMode::Native);
    }

    #[test]
    fn an_omitted_selector_takes_the_outward_interfaces() {
        let outward = Interfaces { outward: true, ..Interfaces::default() };
        let all = [
            interface("docker0", 2, false),
            LocalInterface { is_outward: true, ..interface("eth0", 3, false) },
        ];
        assert_eq!(all.each_ref().map(|interface| selects(&outward, interface)), [false, true]);
        assert!(missing(&outward, &all).is_empty());
        assert!(missing(&outward, &all[..1])[0].to_string().contains("every outward interface"));
    }

    #[test]
    fn names_match_alternative_names_and_patterns_do_not() {
        let alt_names = vec!["enp0s31f6".into(), "uplink-to-the-first-provider".into()];
        let all = [LocalInterface { alt_names, ..interface("eno1", 2, false) }];
        let wanted = named(&["uplink-to-the-first-provider", "enp0s31f6"]);
        assert!(missing(&wanted, &all).is_empty());
        assert_eq!(
            select(
                &plan(vec![part("a", 0..1, wanted, AttachMode::Auto)]),
                &all,
                &Site::default(),
                &BTreeSet::new()
            )
            .len(),
            1
        );
        assert!(!selects(&patterns(&["enp*"]), &all[0]));
    }

    #[test]
    fn the_loopback_is_never_selected() {
        let plan = plan(vec![part("all", 0..1, patterns(&["*"]), AttachMode::Auto)]);
        assert!(select(&plan, &[interface("lo", 1, false)], &Site::default(), &BTreeSet::new()).is_empty());
    }

    #[test]
    fn modes_that_exclude_each_other_name_both_filters() {
        let plan = plan(vec![
            part("a", 0..1, named(&["eth0"]), AttachMode::Native),
            part("b", 1..2, named(&["eth0"]), AttachMode::Generic),
        ]);
        let conflict = select(&plan, &[interface("eth0", 2, false)], &Site::default(), &BTreeSet::new())
            .remove(0)
            .expect_err("a conflict");
        let text = conflict.error().to_string();
        assert!(text.contains("Native by a") && text.contains("Generic by b"), "{text}");
        let concerned = |hook, name| conflict.concerns(hook, &named(&[name]));
        assert!(concerned(Hook::Xdp, "eth0") && !concerned(Hook::Xdp, "eth1"));
        assert!(!concerned(Hook::TcIngress, "eth0"), "tc filters are unaffected");
    }

    #[test]
    fn missing_interfaces_are_reported() {
        let have = [interface("eth0", 2, false)];
        let texts = |wanted| missing(&wanted, &have).iter().map(ToString::to_string).collect::<Vec<_>>();
        assert!(texts(named(&["eth0"])).is_empty());
        assert!(texts(named(&["eth0", "eth7"]))[0].contains("eth7"));
        assert!(texts(patterns(&["ens*"]))[0].contains("ens*"));
    }
}
