//! The API group and its kinds. Code that decides by kind uses a property from here or an exhaustive match.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use strum::VariantArray;

/// The API group of every kind here.
pub const GROUP: &str = "sluice.dev";
/// The version that is served and stored.
pub const VERSION: &str = "v1alpha1";
/// The `apiVersion` of every kind here.
pub const API_VERSION: &str = "sluice.dev/v1alpha1";

/// The kinds of the group. They sort by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, VariantArray)]
pub enum Kind {
    XdpFilter,
    XdpLoadBalancer,
    XdpAddressSet,
    XdpProtection,
    XdpMitigation,
    XdpNode,
    XdpBgpPeer,
    XdpAddressPool,
}

impl Kind {
    pub const ALL: &[Kind] = Kind::VARIANTS;

    /// Returns the kinds that users write.
    pub fn declared() -> impl Iterator<Item = Kind> {
        Kind::ALL.iter().copied().filter(|kind| kind.is_declared())
    }

    /// Returns the value of an object's `kind`.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::XdpFilter => "XdpFilter",
            Kind::XdpLoadBalancer => "XdpLoadBalancer",
            Kind::XdpAddressSet => "XdpAddressSet",
            Kind::XdpProtection => "XdpProtection",
            Kind::XdpMitigation => "XdpMitigation",
            Kind::XdpNode => "XdpNode",
            Kind::XdpBgpPeer => "XdpBgpPeer",
            Kind::XdpAddressPool => "XdpAddressPool",
        }
    }

    /// Returns the name in URLs and RBAC rules.
    pub const fn plural(self) -> &'static str {
        match self {
            Kind::XdpFilter => "xdpfilters",
            Kind::XdpLoadBalancer => "xdploadbalancers",
            Kind::XdpAddressSet => "xdpaddresssets",
            Kind::XdpProtection => "xdpprotections",
            Kind::XdpMitigation => "xdpmitigations",
            Kind::XdpNode => "xdpnodes",
            Kind::XdpBgpPeer => "xdpbgppeers",
            Kind::XdpAddressPool => "xdpaddresspools",
        }
    }

    pub const fn is_namespaced(self) -> bool {
        match self {
            Kind::XdpLoadBalancer => true,
            Kind::XdpFilter
            | Kind::XdpAddressSet
            | Kind::XdpProtection
            | Kind::XdpBgpPeer
            | Kind::XdpAddressPool
            | Kind::XdpMitigation
            | Kind::XdpNode => false,
        }
    }

    /// Whether users write objects of this kind. The operator creates and deletes the others.
    pub const fn is_declared(self) -> bool {
        match self {
            Kind::XdpFilter
            | Kind::XdpLoadBalancer
            | Kind::XdpAddressSet
            | Kind::XdpProtection
            | Kind::XdpBgpPeer
            | Kind::XdpAddressPool => true,
            Kind::XdpMitigation | Kind::XdpNode => false,
        }
    }

    /// Whether deleting such an object changes what happens to packets. The mass-deletion guard counts these separately.
    pub const fn guards_mass_deletion(self) -> bool {
        match self {
            Kind::XdpFilter
            | Kind::XdpLoadBalancer
            | Kind::XdpProtection
            | Kind::XdpBgpPeer
            | Kind::XdpAddressPool => true,
            Kind::XdpAddressSet | Kind::XdpMitigation | Kind::XdpNode => false,
        }
    }

    /// Whether filters refer to such objects by name. A deleted one stays active until no filter uses it.
    pub const fn is_referenced_by_filters(self) -> bool {
        match self {
            Kind::XdpAddressSet => true,
            Kind::XdpFilter
            | Kind::XdpLoadBalancer
            | Kind::XdpProtection
            | Kind::XdpBgpPeer
            | Kind::XdpAddressPool
            | Kind::XdpMitigation
            | Kind::XdpNode => false,
        }
    }
}

impl Ord for Kind {
    fn cmp(&self, other: &Kind) -> Ordering {
        self.name().cmp(other.name())
    }
}

impl PartialOrd for Kind {
    fn partial_cmp(&self, other: &Kind) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error is the unknown name, for which [`crate::nearest`] can suggest a correction.
impl FromStr for Kind {
    type Err = String;

    fn from_str(kind: &str) -> Result<Self, String> {
        Kind::ALL.iter().copied().find(|known| known.name() == kind).ok_or_else(|| kind.to_owned())
    }
}
