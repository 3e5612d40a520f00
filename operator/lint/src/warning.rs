//! A warning and its reasons.

use std::fmt;

/// A probable mistake in a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// `None` if the warning concerns the whole filter.
    pub rule: Option<String>,
    pub reason: Reason,
    /// The problem, the other rules that are involved, and the fix.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Earlier rules decide every packet that the rule matches.
    Shadowed,
    /// The rule matches everything, so later rules are never evaluated.
    MatchesEverything,
    /// No packet satisfies all fields of the rule.
    NeverMatches,
    /// The rule cannot act on some of its packets, because the failsafe passes them first.
    ShadowedByFailsafe,
    /// The rule limits packets that another one limits already, by the same key.
    OverlappingRateLimits,
    /// The default is Drop, and no rule passes some traffic that the node itself needs.
    AllowListIncomplete,
    /// The filter drops traffic between the nodes and pods of a Kubernetes cluster.
    ClusterTrafficDropped,
    /// An address set of the rule was deleted; its last contents stay in force.
    SetGone,
    /// A dropping rule has `dns` and no port, so it reads every UDP payload.
    DnsWithoutPort,
    /// An interface name contains a wildcard.
    PatternInNames,
    /// The policies of one node exceed a limit of the compiler.
    ExceedsLimit,
    /// A load balancer's address is outside its pools, or conflicts with another load balancer.
    AddressRejected,
    /// A part of an address list has no effect.
    ListPartlyRead,
    /// An address set of the rule has never loaded, so it matches no address.
    SetNotLoaded,
    /// An earlier filter on the same interface gives packets of the rule the opposite verdict.
    ShadowedByFilter,
    /// A node has an allow-list, but not on all of its outward interfaces.
    InterfaceOpen,
    /// The rule drops a country or all addresses in one IP family, and the other family stays open.
    FamilyOpen,
    /// An earlier rule or `allowEstablished` of the same filter defeats the rule for some packets.
    PartlyShadowed,
    /// An outgoing rule matches the address of a container or a pod, which masquerading has already replaced.
    SourceMasqueraded,
}

impl Reason {
    /// Returns the name that machine-readable output uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::Shadowed => "Shadowed",
            Reason::MatchesEverything => "MatchesEverything",
            Reason::NeverMatches => "NeverMatches",
            Reason::ShadowedByFailsafe => "ShadowedByFailsafe",
            Reason::OverlappingRateLimits => "OverlappingRateLimits",
            Reason::AllowListIncomplete => "AllowListIncomplete",
            Reason::ClusterTrafficDropped => "ClusterTrafficDropped",
            Reason::SetGone => "SetGone",
            Reason::DnsWithoutPort => "DnsWithoutPort",
            Reason::PatternInNames => "PatternInNames",
            Reason::ExceedsLimit => "ExceedsLimit",
            Reason::AddressRejected => "AddressRejected",
            Reason::ListPartlyRead => "ListPartlyRead",
            Reason::SetNotLoaded => "SetNotLoaded",
            Reason::ShadowedByFilter => "ShadowedByFilter",
            Reason::InterfaceOpen => "InterfaceOpen",
            Reason::FamilyOpen => "FamilyOpen",
            Reason::PartlyShadowed => "PartlyShadowed",
            Reason::SourceMasqueraded => "SourceMasqueraded",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Warning { rule, reason, message } = self;
        match rule {
            Some(rule) => write!(f, "{reason}: {rule} {message}"),
            None => write!(f, "{reason}: {message}"),
        }
    }
}
