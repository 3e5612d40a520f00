//! The plan, which is everything that one class of nodes enforces. The operator compiles it, and the agents load it.
//!
//! A plan is plain data with one canonical encoding of each [`Schema`], so that the same input gives the same bytes and the same hash on
//! every replica, and so that an agent can recompute the hash from what its kernel returns.

mod admin_network;
mod advertising;
mod balancers;
mod balancing;
mod bgp;
mod encoding;
mod epoch;
mod exception;
mod failsafe;
mod fallback;
mod feed_credential;
mod filters;
mod fleet;
mod fleet_text;
mod flow_parts;
mod flow_rule;
pub mod flower;
mod lenient_prefix;
mod maintenance;
pub mod match_program;
mod programs;
pub mod protocol;
mod queue_rule;
mod sampling;
mod schema;
mod section;
mod slots;
mod standby;
pub mod steering;

pub use admin_network::{AdminNetwork, host_name};
pub use advertising::Advertising;
pub use balancers::{BalancerPart, BalancerTables, Balancers, HealthCheck, TargetRef, VipRef};
pub use balancing::{BalancerSettings, Drain, Probe, ServiceSettings};
pub use bgp::{Announcement, BgpOptions, BgpPart, BgpSettings, Discard};
pub use encoding::{DecodeError, Hash, decode, encode, fleet_hash};
pub use epoch::Epoch;
pub use exception::Exception;
pub use failsafe::{ControlEndpoint, Failsafe, FailsafeEntry, FailsafeRules, NODE_SUBNETS, PortScope};
pub use fallback::Fallback;
pub use feed_credential::FeedCredential;
pub use filters::{
    AttachMode, FilterPart, FilterTables, Filters, Hook, Interfaces, LargeTables, MITIGATION_KIND,
    NEVER_BANNED, PolicyRef,
};
pub use fleet::{AddressPool, AddressWebhook, DeletionGuard, FeedTarget, Fleet};
pub use flow_parts::MAX_FLOW_PARTS;
pub use flow_rule::{FlowFragment, FlowRanges, FlowRule, flow_allows};
pub use lenient_prefix::lenient_prefix;
pub use maintenance::Maintenance;
pub use programs::{Check, EntryChecks, MatchProgram, MatchPrograms, ProgramKind};
pub use queue_rule::QueueRule;
pub use sampling::{NodeSampling, Notifications, SamplingBudget, Sflow, Webhook, WebhookFormat};
pub use schema::Schema;
pub use section::Section;
pub use slots::{SlotSet, substitute};
pub use standby::{
    Approval, Capacity, ConnectionLimit, FlowLimit, GuardSettings, LimitSettings, Load, Rejection, Standby,
    StandbyDefence,
};

/// Everything for one class of nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodePlan {
    /// The plan's encoding.
    pub schema: Schema,
    pub filters: Filters,
    pub balancers: Balancers,
    pub failsafe: Failsafe,
    /// The sorted names of the address sets that the filters use. A set's position is its bit. Its contents are a separate
    /// resource, so that they can change without the plan.
    pub sets: Vec<String>,
    /// The agent rolls this plan back unless the operator answers within this time. 0 means that it never does.
    pub confirm_ms: u32,
    pub sampling: NodeSampling,
    /// Sorted by name.
    pub bgp_peers: Vec<BgpPart>,
    /// In the order of their protections among the filters.
    pub standby: Vec<Standby>,
}
