//! A SYN signature of p0f version 3.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

/// The fields of `ver:ittl:olen:mss:wsize,scale:olayout:quirks:pclass`. `None` is the wildcard `*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct P0fSignature {
    pub version: Option<P0fVersion>,
    pub ttl: P0fTtl,
    /// The bytes of IPv4 options. An IPv6 packet has 0, whatever its extension headers.
    pub ip_options_length: u8,
    /// A SYN without the option has 0.
    pub mss: Option<u16>,
    pub window: P0fWindow,
    /// A SYN without the option has 0.
    pub scale: Option<u8>,
    pub layout: P0fLayout,
    /// A SYN must have all of these and no others.
    pub quirks: BTreeSet<P0fQuirk>,
    pub has_payload: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum P0fVersion {
    V4,
    V6,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum P0fTtl {
    /// `64`: the sender's TTL, of which the path has used up to [`P0fTtl::MAX_DISTANCE`].
    Initial(u8),
    /// `64-`: any TTL up to this one.
    AtMost(u8),
}

impl P0fTtl {
    /// In hops.
    pub const MAX_DISTANCE: u8 = 35;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum P0fWindow {
    Any,
    Exactly(u16),
    /// `%n`
    DivisibleBy(u16),
    /// `mss*n`
    MssTimes(u16),
    /// `mtu*n`
    MtuTimes(u16),
}

/// The order of the TCP options.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct P0fLayout {
    /// The kinds of the options before any end-of-list option.
    pub kinds: Vec<u8>,
    /// `eol+n`: an end-of-list option and this many bytes follow.
    pub padding: Option<u8>,
}

impl P0fLayout {
    /// p0f reads this many options, including `eol`. A SYN with more has the quirk `bad`.
    pub const MAX_OPTIONS: usize = 24;
    /// The option kinds that have a name. The others are written `?n`.
    pub const NAMES: [(u8, &str); 6] =
        [(1, "nop"), (2, "mss"), (3, "ws"), (4, "sok"), (5, "sack"), (8, "ts")];
}

/// In the order in which p0f prints them. Its `ack-` is missing because no SYN can have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum P0fQuirk {
    DontFragment,
    /// The IPv4 ID is not 0 although DF is set.
    NonZeroId,
    /// The IPv4 ID is 0 although DF is clear.
    ZeroId,
    /// An ECN bit of the IP header, or one of the TCP flags ECE, CWR and NS.
    Ecn,
    /// The reserved flag of IPv4.
    ReservedFlag,
    FlowLabel,
    ZeroSequence,
    NonZeroAck,
    /// The urgent pointer is not 0 although URG is clear.
    UrgentPointer,
    UrgentFlag,
    PushFlag,
    ZeroTimestamp,
    NonZeroEchoedTimestamp,
    /// The padding after `eol` is not 0. p0f does not examine its last byte.
    NonZeroPadding,
    /// The window scale exceeds 14.
    ExcessiveScale,
    BadOptions,
}

impl P0fQuirk {
    pub const NAMES: [(P0fQuirk, &str); 16] = [
        (P0fQuirk::DontFragment, "df"),
        (P0fQuirk::NonZeroId, "id+"),
        (P0fQuirk::ZeroId, "id-"),
        (P0fQuirk::Ecn, "ecn"),
        (P0fQuirk::ReservedFlag, "0+"),
        (P0fQuirk::FlowLabel, "flow"),
        (P0fQuirk::ZeroSequence, "seq-"),
        (P0fQuirk::NonZeroAck, "ack+"),
        (P0fQuirk::UrgentPointer, "uptr+"),
        (P0fQuirk::UrgentFlag, "urgf+"),
        (P0fQuirk::PushFlag, "pushf+"),
        (P0fQuirk::ZeroTimestamp, "ts1-"),
        (P0fQuirk::NonZeroEchoedTimestamp, "ts2+"),
        (P0fQuirk::NonZeroPadding, "opt+"),
        (P0fQuirk::ExcessiveScale, "exws"),
        (P0fQuirk::BadOptions, "bad"),
    ];
}

/// p0f's syntax.
impl Display for P0fSignature {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let P0fSignature { ttl, ip_options_length, window, layout, .. } = self;
        let version = or_wildcard(self.version.map(|version| if version == P0fVersion::V4 { 4 } else { 6 }));
        let mss = or_wildcard(self.mss);
        let scale = or_wildcard(self.scale);
        let present = P0fQuirk::NAMES.iter().filter(|(quirk, _)| self.quirks.contains(quirk));
        let quirks = present.map(|(_, name)| *name).collect::<Vec<_>>().join(",");
        let payload = or_wildcard(self.has_payload.map(|has_payload| if has_payload { '+' } else { '0' }));
        write!(f, "{version}:{ttl}:{ip_options_length}:{mss}:{window},{scale}:{layout}:{quirks}:{payload}")
    }
}

fn or_wildcard(value: Option<impl Display>) -> String {
    value.map_or_else(|| "*".to_owned(), |value| value.to_string())
}

impl Display for P0fTtl {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            P0fTtl::Initial(ttl) => write!(f, "{ttl}"),
            P0fTtl::AtMost(ttl) => write!(f, "{ttl}-"),
        }
    }
}

impl Display for P0fWindow {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            P0fWindow::Any => f.write_str("*"),
            P0fWindow::Exactly(size) => write!(f, "{size}"),
            P0fWindow::DivisibleBy(divisor) => write!(f, "%{divisor}"),
            P0fWindow::MssTimes(factor) => write!(f, "mss*{factor}"),
            P0fWindow::MtuTimes(factor) => write!(f, "mtu*{factor}"),
        }
    }
}

impl Display for P0fLayout {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let name = |kind: &u8| match P0fLayout::NAMES.iter().find(|(named, _)| named == kind) {
            Some((_, name)) => (*name).to_owned(),
            None => format!("?{kind}"),
        };
        let end = self.padding.map(|padding| format!("eol+{padding}"));
        f.write_str(&self.kinds.iter().map(name).chain(end).collect::<Vec<_>>().join(","))
    }
}
