//! The custom resources of `sluice.dev/v1alpha1`, and the schemas by which an API server rejects invalid objects.
//!
//! The crate has only plain types, and does no I/O except in `crdgen`. In directory mode, `sluice-admit` repeats the checks of the
//! CEL rules. `tests/bad` has the objects that both must reject.
//!
//! The types tolerate unknown fields, because an operator must keep reading the objects of a newer schema. [`unknown_fields`] finds
//! them, so that their author gets an error.

#![allow(
    clippy::duplicated_attributes,
    reason = "printer columns share a type, a path's field or a priority"
)]

mod address_pool;
mod address_set;
mod address_set_status;
mod backends;
mod balancer_status;
mod bgp_peer;
mod capacity;
mod cidr;
mod condition;
mod duration;
mod empty_fields;
mod feed;
mod filter;
mod forwarding;
mod generate;
mod health_check;
mod icmp;
mod interfaces;
mod kind;
mod limits;
mod link;
mod load_balancer;
mod mac;
mod mark;
mod matching;
mod mitigation;
mod network;
mod node;
mod node_summary;
mod numbers;
mod pattern;
mod payload;
mod ports;
mod printable;
mod problem;
mod protection;
mod protocol;
mod rate_limit;
mod rollout;
mod rule;
mod selector;
mod steering;
mod text;
mod unknown;
mod upstream;

pub use address_pool::{
    MAX_POOL_ENTRIES, MAX_SHARING_GROUPS, PoolBgp, PoolLayer2, PoolUsage, SharingGroup, WithoutEndpoints,
    XdpAddressPool, XdpAddressPoolSpec, XdpAddressPoolStatus,
};
pub use address_set::{
    AsNumber, ColumnName, ConfigMapList, CountryCode, ListFile, MAX_HOST_ADDRESSES, MAX_SET_ASNS,
    MAX_SET_COLUMNS, MAX_SET_CONFIG_MAPS, MAX_SET_COUNTRIES, MAX_SET_ENTRIES, MAX_SET_EXCEPT, MAX_SET_FILES,
    MAX_SET_HOSTS, MAX_SET_NAMES, PointInTime, SetEntry, SetHost, SetName, XdpAddressSet, XdpAddressSetSpec,
};
pub use address_set_status::{FeedStatus, HostStatus, XdpAddressSetStatus};
pub use backends::{Backends, MAX_BACKENDS, MAX_WEIGHT, ServiceBackends, StaticBackend};
pub use balancer_status::{
    AnnouncementStatus, BackendHealth, BackendStatus, MAX_STATUS_BACKENDS, PortStatus, XdpLoadBalancerStatus,
};
pub use bgp_peer::{
    Bfd, BgpSessionStatus, GracefulRestart, MAX_COMMUNITIES, MAX_PEER_NAMES, MAX_STATUS_SESSIONS,
    PasswordSecret, PeerFlowSpec, RouteKind, XdpBgpPeer, XdpBgpPeerSpec, XdpBgpPeerStatus,
};
pub use capacity::{Capacity, MAX_NEW_FLOWS, ProtectedService};
pub use cidr::{Cidr, IpAddress, PrefixOrSet, RouterAddress};
pub use condition::{Condition, MAX_CONDITIONS, condition_type};
pub use duration::Duration;
pub use empty_fields::{with_applied_empty_fields, with_applied_empty_selection};
pub use feed::{Feed, FeedFormat, FeedInterval, FeedUrl, Growth, MAX_FEED_BYTES, Percent};
pub use filter::{
    Attach, AttachMode, DefaultAction, DroppedSummary, FilterWarning, Hook, MAX_RULES, MAX_WARNINGS,
    MalformedAction, XdpFilter, XdpFilterSpec, XdpFilterStatus,
};
pub use forwarding::{Affinity, DrainTimeout, Draining, Forwarding, ForwardingMode, Hashing};
pub use generate::{definition, definition_yaml, generated_files};
pub use health_check::{
    GrpcProbe, HealthCheck, HttpProbe, HttpScheme, MAX_PROBE_BYTES, MAX_PROBE_TEXT, TcpProbe, UdpProbe,
};
pub use icmp::IcmpType;
pub use interfaces::{InterfaceName, InterfacePattern, InterfaceSelector};
pub use kind::{API_VERSION, GROUP, Kind, VERSION};
pub use limits::{MAX_ADDRESSES, MAX_ENTRIES, MAX_FEW_ENTRIES, MAX_PORTS, MAX_SET_FEEDS};
pub use link::{EtherType, NO_VLAN, VlanMatch, VlanRange};
pub use load_balancer::{ServicePort, ServiceProtocol, XdpLoadBalancer, XdpLoadBalancerSpec};
pub use mac::MacAddress;
pub use mark::Mark;
pub use matching::{
    AddressMatch, Connection, ExtensionHeader, FragmentKind, IcmpFamily, IcmpMatch, IpOption, Match, TcpFlag,
    TcpFlagsMatch,
};
pub use mitigation::{
    APPROVAL_ANNOTATION, AttackState, AttackStatus, FieldShare, FloodSources, HeavySource, MitigationPhase,
    MitigationRule, NO_TCPDUMP_EXPRESSION, NodeReactions, SourceShare, TrafficRate, XdpMitigation,
    XdpMitigationSpec, XdpMitigationStatus,
};
pub use network::{DscpRange, EcnRange, LengthRange, TtlRange};
pub use node::{
    ForeignProgram, MAX_NICS, Nic, NicQueues, Softnet, XdpMode, XdpNode, XdpNodeSpec, XdpNodeStatus,
};
pub use node_summary::{FailingNode, InterfaceSummary, MAX_FAILING_NODES, NodeSummary};
pub use numbers::{NumberText, Numbers};
pub use pattern::{
    DnsMatch, DnsName, DnsType, MAX_DNS_NAMES, MAX_P0F_SIGNATURES, MAX_PATTERN_LENGTH, MAX_PCAP_LENGTH,
    P0fSignature,
};
pub use payload::{HexBytes, MAX_PAYLOADS, PayloadLayer, PayloadMatch};
pub use ports::{PORT_NAMES, PortRange};
pub use printable::{abridged, printable};
pub use problem::ProblemState;
pub use protection::{
    Defences, MAX_BASELINE_FACTOR, MAX_MITIGATIONS, NeverDrop, ProtectionMode, Targets, Threshold,
    XdpProtection, XdpProtectionSpec, XdpProtectionStatus,
};
pub use protocol::{Protocol, protocol_name, protocol_names, protocol_number};
pub use rate_limit::{
    BanTime, LimitKey, MAX_BURST_SECONDS, MAX_BYTES_PER_SECOND, MAX_PACKETS_PER_SECOND, MIN_BYTES_BURST,
    PrefixLengths, RateLimit,
};
pub use rollout::{
    Hold, MAX_STEPS, NodeShare, Ratio, Rollout, RolloutGates, RolloutPhase, RolloutStatus, RolloutStep,
};
pub use rule::{FilterRule, LaterFragments, MAX_RULE_COMMENT_CHARS, Mode, RuleAction};
pub use selector::{LabelSelector, LabelSelectorRequirement, MAX_SELECTORS};
pub use steering::{
    Fallback, MAX_QUEUE, MAX_QUEUE_BYTES, MAX_STEERING_RULES, MIN_QUEUE_BYTES, QueueRange, Redirect, Shape,
    SteeringProtocol, SteeringRule,
};
pub use unknown::{UnknownField, nearest, object_schema, unknown_fields, unknown_fields_of};
pub use upstream::{
    FilterUpstream, MAX_BLACKHOLES, MAX_FLOW_RULES, Upstream, UpstreamBlackhole, UpstreamFlowSpec,
    UpstreamMode, UpstreamStatus,
};
