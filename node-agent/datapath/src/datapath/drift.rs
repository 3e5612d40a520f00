//! Describes external changes (drift) to interfaces, links, pins and address sets.

/// An external change since the last apply. [`Datapath::interfaces_changed`](crate::Datapath::interfaces_changed) repairs it.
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
