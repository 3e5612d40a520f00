//! Detects external changes (drift) to interfaces, links, pins and address sets.

use std::collections::BTreeSet;

use nix::errno::Errno;

use super::Datapath;
use crate::link::Link;
use crate::select::LocalInterface;

/// An external change since the last apply. [`Datapath::interfaces_changed`] repairs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Drift {
    /// The interface was removed, together with its link.
    InterfaceGone {
        interface: String,
    },
    /// Different policies may select the interface under its new name.
    InterfaceRenamed {
        interface: String,
        from: String,
    },
    /// Another process detached the link.
    LinkGone {
        interface: String,
    },
    OtherProgram {
        interface: String,
        program_id: u32,
    },
    /// Another program runs before Sluice's at a tc hook, and can keep packets from it.
    Displaced {
        interface: String,
    },
    /// Without its pin, the link would be detached when this process exits.
    LinkUnpinned {
        interface: String,
    },
    /// The mark program is missing, so Mark rules have no effect.
    MarksGone {
        interface: String,
    },
    /// Without its pins the program could not be adopted after a restart.
    ProgramUnpinned {
        program_id: u32,
    },
    /// Without its pin, a shared map would be recreated, which resets counters and rate limits.
    SharedUnpinned,
    /// Another process replaced the map of an address set.
    OtherSet {
        set: String,
    },
    /// The contents of an address set's maps have changed.
    AlteredSet {
        set: String,
    },
    /// A program no longer has the balancer image that the agent gave it.
    OtherBalancerImage,
    /// The node's interfaces, or those that lead to backends, have changed since the plan was applied.
    OtherInterfaces,
    /// The flow table has become unreliable or reliable, such as when a CNI has attached or removed an egress program.
    FlowEvidenceChanged,
}

impl Drift {
    /// Returns the metric label, or `None` if the change did not affect Sluice's own kernel objects.
    pub fn what(&self) -> Option<&'static str> {
        Some(match self {
            Drift::InterfaceGone { .. } => "interface_gone",
            Drift::InterfaceRenamed { .. } => "interface_renamed",
            Drift::LinkGone { .. } => "program_detached",
            Drift::OtherProgram { .. } => "program_replaced",
            Drift::Displaced { .. } => "program_displaced",
            Drift::LinkUnpinned { .. } | Drift::ProgramUnpinned { .. } | Drift::SharedUnpinned => {
                "pin_removed"
            }
            Drift::MarksGone { .. } => "marks_detached",
            Drift::OtherSet { .. } => "set_replaced",
            Drift::AlteredSet { .. } => "set_altered",
            Drift::OtherBalancerImage => "balancer_replaced",
            Drift::OtherInterfaces | Drift::FlowEvidenceChanged => return None,
        })
    }

    /// Returns the name of the interface or address set, or an empty string for node-wide drift.
    pub fn place(&self) -> &str {
        match self {
            Drift::InterfaceGone { interface }
            | Drift::InterfaceRenamed { interface, .. }
            | Drift::LinkGone { interface }
            | Drift::OtherProgram { interface, .. }
            | Drift::Displaced { interface }
            | Drift::LinkUnpinned { interface }
            | Drift::MarksGone { interface } => interface,
            Drift::OtherSet { set } | Drift::AlteredSet { set } => set,
            Drift::ProgramUnpinned { .. }
            | Drift::SharedUnpinned
            | Drift::OtherBalancerImage
            | Drift::OtherInterfaces
            | Drift::FlowEvidenceChanged => "",
        }
    }
}

impl Datapath {
    /// Checks every link and pin.
    pub fn drift(&self, interfaces: &[LocalInterface]) -> Vec<Drift> {
        [self.drift_beside_pins(interfaces), self.lost_pins()].concat()
    }

    /// Whether [`Datapath::drift`] would find anything for unchanged interfaces. It takes only a few system calls for each link.
    pub fn has_drift(&mut self) -> bool {
        let mut times = std::mem::take(&mut self.pin_times);
        let directories =
            self.programs.iter().map(|member| member.program.dir()).chain([self.root.as_path()]);
        let is_pinned = times.are_intact(directories, || self.lost_pins().is_empty());
        self.pin_times = times;
        !is_pinned || !self.drift_beside_pins(&self.interfaces).is_empty()
    }

    fn lost_pins(&self) -> Vec<Drift> {
        let unpinned = self.programs.iter().filter(|member| !member.program.is_pinned());
        let programs = unpinned.map(|member| Drift::ProgramUnpinned { program_id: member.program.id() });
        programs.chain((!self.pinned.is_pinned()).then_some(Drift::SharedUnpinned)).collect()
    }

    fn drift_beside_pins(&self, interfaces: &[LocalInterface]) -> Vec<Drift> {
        let mut found: Vec<Drift> =
            self.links.values().filter_map(|link| self.drift_of(link, interfaces)).collect();
        let without_marks = self.marks.lost().filter(|ifindex| is_there(*ifindex));
        found.extend(without_marks.map(|ifindex| Drift::MarksGone { interface: self.name_of(ifindex) }));
        let filters = self.links.values().filter(|link| self.is_displaced(link)).map(|link| link.place().0);
        let displaced: BTreeSet<u32> = filters.chain(self.marks.displaced()).collect();
        found.extend(displaced.iter().map(|ifindex| Drift::Displaced { interface: self.name_of(*ifindex) }));
        found.extend(self.egress_drift());
        found.extend(self.altered.iter().map(|set| Drift::AlteredSet { set: set.clone() }));
        // If the outer map cannot be read, treat its sets as lost.
        let lost = self.pinned.set_places().lost(&self.sets, &self.state.set_places);
        let lost = lost.unwrap_or_else(|_| self.sets.keys().next().map(String::as_str));
        let replaced = lost.filter(|set| !self.altered.contains(*set));
        found.extend(replaced.map(|set| Drift::OtherSet { set: set.to_owned() }));
        if self
            .programs
            .iter()
            .any(|member| member.plan_hash() == self.plan_hash() && member.has_lost_image())
        {
            found.push(Drift::OtherBalancerImage);
        }
        if self
            .current
            .as_ref()
            .is_some_and(|current| current.evidence != self.evidence(&current.plan, &self.interfaces))
        {
            found.push(Drift::FlowEvidenceChanged);
        }
        let leads_elsewhere =
            self.node_maps.site.next_hops.values().any(|hop| !self.egress.contains(&hop.ifindex));
        let has_moved_router = self.current.as_ref().is_some_and(|current| {
            let links = crate::select::router_links(&current.plan, &self.node_maps.site);
            links.iter().any(|link| !self.router_links.contains(link))
        });
        if self.current.is_some() && (self.interfaces != interfaces || leads_elsewhere || has_moved_router) {
            found.push(Drift::OtherInterfaces);
        }
        found
    }

    /// Returns whether a program other than the mark program runs before this link at its tc hook.
    pub(super) fn is_displaced(&self, link: &Link) -> bool {
        link.is_displaced(self.marks.link_before(link.place()))
    }

    fn drift_of(&self, link: &Link, interfaces: &[LocalInterface]) -> Option<Drift> {
        let (ifindex, _) = link.place();
        let interface = self.name_of(ifindex);
        let Some(program_id) = link.program_id().ok().filter(|_| !link.is_dead()) else {
            let is_there = is_there(ifindex);
            return Some(if is_there {
                Drift::LinkGone { interface }
            } else {
                Drift::InterfaceGone { interface }
            });
        };
        if !self.resets.idle.contains(&link.place())
            && self.programs.iter().all(|member| member.program.id() != program_id)
        {
            return Some(Drift::OtherProgram { interface, program_id });
        }
        if !link.is_pinned() {
            return Some(Drift::LinkUnpinned { interface });
        }
        let now = interfaces.iter().find(|now| now.ifindex == ifindex && now.name != interface)?;
        let known = self.interfaces.iter().any(|before| before.ifindex == ifindex);
        known.then(|| Drift::InterfaceRenamed { interface: now.name.clone(), from: interface })
    }

    /// Returns the interface's name at the last apply.
    pub(super) fn name_of(&self, ifindex: u32) -> String {
        let known = self.interfaces.iter().find(|interface| interface.ifindex == ifindex);
        known.map_or_else(|| format!("index {ifindex}"), |interface| interface.name.clone())
    }
}

/// Whether the interface exists. A link's info does not distinguish a removed interface from a detached link.
pub(super) fn is_there(ifindex: u32) -> bool {
    let mut name = [0; libc::IF_NAMESIZE];
    // SAFETY: the buffer has the size that the function requires. The wrapper in nix does not report its failure.
    let is_found = !unsafe { libc::if_indextoname(ifindex, name.as_mut_ptr()) }.is_null();
    // The C libraries differ in their error for an unknown index.
    is_found || !matches!(Errno::last(), Errno::ENXIO | Errno::ENODEV)
}
