//! A validated packet filter. Its rules are evaluated in order.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::mac::MacMatch;
use crate::pattern::Patterns;
use crate::payload::PayloadMatch;
use crate::rollout::Rollout;
use crate::rules::Rules;
use crate::selection::{AttachMode, Hook, Interfaces, NodeSelector, ObjectRef};
use crate::sparing::Sparing;
use crate::steering::{Redirect, Shape, SteeringRule};
use crate::upstream::FilterUpstream;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub object: ObjectRef,
    pub nodes: NodeSelector,
    pub interfaces: Interfaces,
    pub attach: AttachMode,
    #[serde(default)]
    pub hook: Hook,
    pub mode: Mode,
    /// See [`Filter::run_order`].
    pub priority: i32,
    pub default_action: Action,
    pub malformed: Malformed,
    /// Passes packets that belong to the node's own connections before any rule is evaluated.
    #[serde(default)]
    pub allow_established: bool,
    pub rules: Rules,
    /// Expiry time in Unix milliseconds.
    #[serde(default)]
    pub expires: Option<i64>,
    /// If `None`, a new version is applied to all nodes at once.
    #[serde(default)]
    pub rollout: Option<Rollout>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steering: Vec<SteeringRule>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<FilterUpstream>,
    /// Only the filter of an XdpProtection has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Box<sluice_plan::Standby>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub name: String,
    pub action: Action,
    pub mode: Mode,
    pub later_fragments: LaterFragments,
    pub matches: Match,
    #[serde(default, rename = "needs_flow", skip_serializing_if = "Sparing::is_local")]
    pub sparing: Sparing,
    #[serde(default, skip_serializing_if = "Logging::is_on")]
    pub logging: Logging,
}

impl Rule {
    /// Whether a matching packet can continue to the next rule of the same filter.
    pub fn continues(&self) -> bool {
        self.mode == Mode::Audit || self.action.continues()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Skips all remaining filters. The packet still reaches the load balancer.
    Pass,
    Drop,
    /// Skips the rest of this filter, including its default action.
    Next,
    /// Counts the packet and continues with the next rule. This action and those up to Challenge cannot be a default action.
    Count,
    /// Drops packets above the rate. The others continue with the next rule.
    RateLimit(RateLimit),
    /// Marks the packet and continues with the next rule.
    Mark(Mark),
    /// Sends the packet to the target. It bypasses the remaining filters, the load balancer and the network stack.
    Redirect(Redirect),
    /// Chooses the packet's queue unless an earlier rule has, and continues.
    Shape(Shape),
    /// Continues. If no later rule drops a SYN, its source must then prove that it is real.
    Challenge,
    /// Drops the packet, and answers it with a TCP reset or an ICMP error.
    Reject,
}

/// Whether the drop log shows a rule's packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Logging {
    #[default]
    On,
    Off,
}

impl Logging {
    pub fn is_on(&self) -> bool {
        *self == Logging::On
    }
}

/// Bits to set in the packet's mark (`skb->mark`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Has no bits outside `mask`.
    pub value: u32,
    pub mask: u32,
}

/// A rate limit. It applies to each node as a whole, across its CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    pub rate: Rate,
    /// The size of the token bucket, in packets or bytes.
    pub burst: u64,
    pub per: LimitKey,
    /// A source that exceeds the rate is banned for this long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ban_seconds: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rate {
    PacketsPerSecond(u64),
    /// Counts whole frames, including the Ethernet header.
    BytesPerSecond(u64),
    PacketsPerMinute(u64),
    PacketsPerHour(u64),
}

impl Rate {
    /// Returns the packets or bytes that are allowed in [`Rate::seconds`].
    pub fn amount(self) -> u64 {
        let (Rate::PacketsPerSecond(amount)
        | Rate::BytesPerSecond(amount)
        | Rate::PacketsPerMinute(amount)
        | Rate::PacketsPerHour(amount)) = self;
        amount
    }

    pub fn seconds(self) -> u64 {
        match self {
            Rate::PacketsPerSecond(_) | Rate::BytesPerSecond(_) => 1,
            Rate::PacketsPerMinute(_) => 60,
            Rate::PacketsPerHour(_) => 3600,
        }
    }

    pub fn counts_bytes(self) -> bool {
        matches!(self, Rate::BytesPerSecond(_))
    }
}

/// The key that selects a packet's token bucket. With the address keys, all non-IP packets share one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitKey {
    Rule,
    /// An IPv4 address, or an IPv6 network of [`LimitKey::SOURCE_LENGTH_V6`] bits.
    Source,
    /// Prefix lengths.
    SourcePrefix {
        v4: u8,
        v6: u8,
    },
    Destination,
    SourceMac,
}

impl LimitKey {
    /// An IPv6 client can send from any address of its /64.
    pub const SOURCE_LENGTH_V6: u8 = 64;
}

impl Action {
    /// Whether the action drops every packet that it gets.
    pub fn drops(self) -> bool {
        matches!(self, Action::Drop | Action::Reject)
    }

    pub fn ban_seconds(self) -> Option<u32> {
        if let Action::RateLimit(limit) = self { limit.ban_seconds } else { None }
    }

    /// Whether a matching packet can continue to the next rule of the same filter, even in Enforce mode.
    pub fn continues(self) -> bool {
        match self {
            Action::Pass | Action::Drop | Action::Reject | Action::Next | Action::Redirect(_) => false,
            Action::Count | Action::RateLimit(_) | Action::Mark(_) | Action::Shape(_) | Action::Challenge => {
                true
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[default]
    Enforce,
    Audit,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Malformed {
    /// A malformed packet that no rule decides gets the default action.
    #[default]
    Pass,
    Drop,
}

/// How a rule with layer-4 fields treats non-first fragments, which have no layer-4 header. Validation has already applied the
/// API's default: `MatchL3` for Pass and `NoMatch` for every other action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LaterFragments {
    MatchL3,
    NoMatch,
    /// Drop the fragment if the rule's other fields match.
    Drop,
}

/// The conditions of a rule. All fields must match. A list matches if any item does, and `None` or an empty list matches every
/// packet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Match {
    pub sources: Option<PrefixSet>,
    pub destinations: Option<PrefixSet>,
    pub source_macs: Vec<MacMatch>,
    pub destination_macs: Vec<MacMatch>,
    /// IDs of the outer or only tag. [`NO_VLAN`] matches an untagged packet.
    pub outer_vlan: Vec<RangeInclusive<u16>>,
    /// IDs of the second tag. [`NO_VLAN`] matches a packet without a second tag.
    pub inner_vlan: Vec<RangeInclusive<u16>>,
    /// The EtherType after the VLAN tags, at least 0x0600.
    pub ether_types: Vec<u16>,
    /// Upper-layer protocol numbers after IPv6 extension headers.
    pub protocols: Vec<u8>,
    pub source_ports: Vec<PortRange>,
    pub destination_ports: Vec<PortRange>,
    pub tcp_flags: Option<TcpFlags>,
    pub icmp: Vec<IcmpMatch>,
    /// The IP packet's length according to its header, including that header. For an IPv6 jumbogram, the bytes present in the
    /// frame count.
    pub length: Vec<RangeInclusive<u16>>,
    /// TTL or hop limit.
    pub hop_limit: Vec<RangeInclusive<u16>>,
    pub dscp: Vec<RangeInclusive<u16>>,
    pub ecn: Vec<RangeInclusive<u16>>,
    pub fragments: Vec<FragmentKind>,
    pub ip_options: Vec<IpOption>,
    pub extension_headers: Vec<ExtensionHeader>,
    /// Unlike in the other lists, every item must match.
    pub payload: Vec<PayloadMatch>,
    /// Omitted if empty, so that it is no part of the hash of other rules.
    #[serde(skip_serializing_if = "Patterns::is_empty")]
    pub patterns: Patterns,
}

/// An out-of-range VLAN ID that stands for a missing tag.
pub const NO_VLAN: u16 = 4096;

/// Matches an address that is in any prefix or named set, and in no exception. If only exceptions are given, it matches every
/// other address of both families.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixSet {
    pub v4: Vec<Ipv4Net>,
    pub v6: Vec<Ipv6Net>,
    /// Names of address sets.
    #[serde(default)]
    pub sets: Vec<String>,
    pub except_v4: Vec<Ipv4Net>,
    pub except_v6: Vec<Ipv6Net>,
}

impl PrefixSet {
    /// Whether the set has no prefixes and no named sets, and so matches every address except the exceptions.
    pub fn is_open(&self) -> bool {
        self.v4.is_empty() && self.v6.is_empty() && self.sets.is_empty()
    }

    pub fn push(&mut self, prefix: IpNet) {
        match prefix {
            IpNet::V4(prefix) => self.v4.push(prefix),
            IpNet::V6(prefix) => self.v6.push(prefix),
        }
    }

    pub fn push_exception(&mut self, prefix: IpNet) {
        match prefix {
            IpNet::V4(prefix) => self.except_v4.push(prefix),
            IpNet::V6(prefix) => self.except_v6.push(prefix),
        }
    }
}

impl<P: Into<IpNet>> FromIterator<P> for PrefixSet {
    fn from_iter<I: IntoIterator<Item = P>>(prefixes: I) -> PrefixSet {
        let mut set = PrefixSet::default();
        prefixes.into_iter().for_each(|prefix| set.push(prefix.into()));
        set
    }
}

/// An inclusive range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

/// Masks over the TCP flags byte: FIN 1, SYN 2, RST 4, PSH 8, ACK 16, URG 32, ECE 64, CWR 128.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpFlags {
    pub set: u8,
    pub unset: u8,
}

impl TcpFlags {
    /// The packets that a p0f signature can match: SYN without FIN, RST or ACK.
    pub const OF_P0F: TcpFlags = TcpFlags { set: 0x02, unset: 0x15 };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IcmpMatch {
    pub family: IcmpFamily,
    /// `None` matches any type.
    pub icmp_type: Option<u8>,
    /// `None` matches any code. A code requires a type.
    pub code: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IcmpFamily {
    V4,
    V6,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FragmentKind {
    /// Not a fragment.
    None,
    First,
    Later,
    /// A first fragment with an incomplete layer-4 header, or a non-first fragment at offset 1.
    Tiny,
    /// Any fragment.
    Any,
}

/// An IPv4 header option.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpOption {
    /// Any option, including padding.
    Any,
    RecordRoute,
    Timestamp,
    Security,
    Lsrr,
    StreamId,
    Ssrr,
    RouterAlert,
    /// Any option that is neither listed above nor padding.
    Other,
}

/// The IPv6 extension headers that the parser skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtensionHeader {
    Any,
    HopByHop,
    Routing,
    Fragment,
    Authentication,
    DestinationOptions,
    Mobility,
    Hip,
    Shim6,
}

impl Filter {
    /// Whether the filter has expired at `now`, in Unix milliseconds.
    pub fn has_ended(&self, now: i64) -> bool {
        self.expires.is_some_and(|expiry| expiry <= now)
    }

    /// Whether a rule bans the sources that exceed its rate.
    pub fn bans(&self) -> bool {
        self.rules.iter().any(|rule| rule.action.ban_seconds().is_some())
    }

    /// Returns the names of the address sets that the rules, their bans and the standby defences use, with duplicates.
    pub fn sets(&self) -> impl Iterator<Item = &String> {
        static NEVER_BANNED: LazyLock<String> = LazyLock::new(|| sluice_plan::NEVER_BANNED.to_owned());
        let of_rules = self.rules.iter().flat_map(|rule| rule.matches.sets());
        let of_standby = self.standby.iter().flat_map(|standby| &standby.exempt_sets);
        let of_bans = if self.bans() { Some(&*NEVER_BANNED) } else { None };
        of_rules.chain(of_standby).chain(of_bans)
    }
}

impl Match {
    /// Returns the names of the address sets in `sources` and `destinations`.
    pub fn sets(&self) -> impl Iterator<Item = &String> {
        [&self.sources, &self.destinations].into_iter().flatten().flat_map(|side| &side.sets)
    }

    pub fn has_ports(&self) -> bool {
        !self.source_ports.is_empty() || !self.destination_ports.is_empty()
    }

    /// Whether any field needs the layer-4 header, which non-first fragments lack.
    pub fn has_layer4_fields(&self) -> bool {
        self.has_ports()
            || self.tcp_flags.is_some()
            || !self.icmp.is_empty()
            || self.patterns.is_layer4()
            || self.payload.iter().any(|pattern| pattern.from.is_layer4())
    }
}
