//! Validated policies, the input of the compiler and the interpreter. The crate does no I/O.
//!
//! `sluice-admit` creates these values from API objects. It enforces the limits that each field documents, and all later stages
//! rely on them.

pub mod address_pool;
pub mod address_range;
pub mod address_set;
pub mod balancer;
pub mod bgp_peer;
mod block_filter;
pub mod cluster;
mod failsafe;
pub mod filter;
mod kept_set;
pub mod limits;
pub mod mac;
pub mod match_space;
mod order;
pub mod origin;
pub mod pattern;
pub mod payload;
pub mod protection;
mod ranges;
mod redact;
pub mod rollout;
mod rules;
pub mod selection;
mod short_list;
pub mod sparing;
pub mod steering;
pub mod upstream;

pub use address_pool::AddressPool;
pub use address_range::AddressRange;
pub use address_set::{
    BLOCK_LIST, Feed, ListFormat, ListRef, MaxGrowth, SetDefinition, SetEntry, Unselected,
};
pub use balancer::{Backend, Balancer, BalancerOptions, Draining, HealthCheck, Probe, Tunnel, VipPort};
pub use bgp_peer::BgpPeer;
pub use cluster::CLUSTER;
pub use failsafe::with_ssh_ports;
pub use filter::{
    Action, ExtensionHeader, Filter, FragmentKind, IcmpFamily, IcmpMatch, IpOption, LaterFragments, LimitKey,
    Logging, Malformed, Mark, Match, Mode, NO_VLAN, PortRange, PrefixSet, Rate, RateLimit, Rule, TcpFlags,
};
pub use kept_set::{kept_set_name, original_set_name};
pub use mac::MacMatch;
pub use origin::{Origin, parse_asn};
pub use pattern::Patterns;
pub use payload::{Layer, PayloadMatch};
pub use protection::{Defence, Protection, ProtectionMode, StandbyDecisions, Threshold};
pub use ranges::Ranges;
pub use redact::redact_url;
pub use rollout::{Gates, Rollout, Share, Step};
pub use rules::Rules;
pub use selection::{AttachMode, Hook, Interfaces, NodeSelector, ObjectRef, Requirement};
pub use short_list::short_list;
pub use sparing::Sparing;
pub use steering::{Redirect, RedirectTarget, Shape, SteeringRule};
pub use upstream::{Blackhole, FilterUpstream, FlowSpecLimits, Upstream};
