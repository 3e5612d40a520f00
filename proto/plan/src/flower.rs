//! The tc flower filters that an offloaded filter compiles to.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// One flower filter. A field that is `None` matches everything.
///
/// IP fields need the `ether_type` of IPv4 or IPv6, and transport fields need their `protocol`. Plans encode the fields by
/// position, so their order must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FlowerFilter {
    /// The index in the filter's rules, or [`FlowerFilter::FAILSAFE`].
    pub rule: u16,
    pub verdict: Verdict,
    pub source_mac: Option<Masked<[u8; 6]>>,
    pub destination_mac: Option<Masked<[u8; 6]>>,
    pub tag: Tag,
    /// The EtherType that follows `tag`.
    pub ether_type: Option<u16>,
    pub source: Option<IpNet>,
    pub destination: Option<IpNet>,
    pub protocol: Option<u8>,
    /// DSCP and ECN.
    pub traffic_class: Option<Masked<u8>>,
    pub ttl: Option<Masked<u8>>,
    pub fragment: Option<Fragment>,
    pub source_port: Option<Masked<u16>>,
    pub destination_port: Option<Masked<u16>>,
    pub tcp_flags: Option<Masked<u8>>,
    pub icmp_type: Option<Masked<u8>>,
    pub icmp_code: Option<Masked<u8>>,
}

impl FlowerFilter {
    /// The `rule` of the pass filters that protect failsafe traffic.
    pub const FAILSAFE: u16 = u16::MAX;
}

/// Pass filters run before all drop filters, whatever their position in a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verdict {
    #[default]
    Pass,
    Drop,
}

/// Matches a field that equals `value` in the bits of `mask`. `value` has no bits outside the mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Masked<T> {
    pub value: T,
    pub mask: T,
}

/// The VLAN tag in front of the filter's EtherType.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Tag {
    /// The EtherType follows the MAC addresses. A filter without an EtherType matches tagged frames too.
    #[default]
    Absent,
    /// An 802.1Q tag with any VLAN id.
    AnyId,
    /// An 802.1Q tag with this VLAN id.
    Id(u16),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fragment {
    /// Not a fragment.
    Whole,
    /// At offset 0. Flower counts an IPv6 atomic fragment as a first fragment.
    First,
    Later,
    /// First or later.
    Any,
}
