//! Describes the TCP stack that sent a SYN, in the terms of p0f.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sluice_policy::pattern::{P0fLayout, P0fQuirk, P0fVersion};

/// Kinds of TCP options.
pub(crate) mod option {
    pub const NOP: u8 = 1;
    pub const MSS: u8 = 2;
    pub const SCALE: u8 = 3;
    pub const SACK_PERMITTED: u8 = 4;
    pub const TIMESTAMPS: u8 = 8;
}

use option::{MSS, SACK_PERMITTED, SCALE, TIMESTAMPS};

/// The order of the main options in the SYNs of Linux, Windows, Apple systems, the BSDs, Solaris and embedded devices.
/// Each order also appears with options switched off, and with others in between, such as those of MPTCP and Fast Open.
const COMMON_ORDERS: [[u8; 4]; 7] = [
    [MSS, SACK_PERMITTED, TIMESTAMPS, SCALE],
    [MSS, SACK_PERMITTED, SCALE, TIMESTAMPS],
    [MSS, SCALE, SACK_PERMITTED, TIMESTAMPS],
    [MSS, SCALE, TIMESTAMPS, SACK_PERMITTED],
    [MSS, TIMESTAMPS, SACK_PERMITTED, SCALE],
    [SACK_PERMITTED, TIMESTAMPS, MSS, SCALE],
    [SCALE, TIMESTAMPS, SACK_PERMITTED, MSS],
];
/// Quirks that depend on a client's settings or on its path.
const ORDINARY_QUIRKS: [P0fQuirk; 6] = [
    P0fQuirk::DontFragment,
    P0fQuirk::NonZeroId,
    P0fQuirk::ZeroId,
    P0fQuirk::Ecn,
    P0fQuirk::FlowLabel,
    P0fQuirk::ZeroTimestamp,
];

/// The parts of a signature that a sender does not vary.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stack {
    pub version: P0fVersion,
    pub ip_options_length: u8,
    pub layout: P0fLayout,
    pub quirks: BTreeSet<P0fQuirk>,
    pub has_payload: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Syn {
    pub stack: Stack,
    /// 0 without the option.
    pub mss: u16,
    /// 0 without the option.
    pub scale: u8,
}

impl Syn {
    /// Returns `None` if the IP packet is not a SYN, or if its headers were not captured.
    pub fn parse(ip_packet: &[u8], has_payload: bool) -> Option<Syn> {
        let signature = sluice_pattern::p0f::of_packet(ip_packet)?;
        let stack = Stack {
            version: signature.version?,
            ip_options_length: signature.ip_options_length,
            layout: signature.layout,
            quirks: signature.quirks,
            has_payload,
        };
        Some(Syn { stack, mss: signature.mss?, scale: signature.scale? })
    }
}

impl Stack {
    pub fn has(&self, quirk: P0fQuirk) -> bool {
        self.quirks.contains(&quirk)
    }

    /// True if another client with the same software could have sent `other`.
    pub fn resembles(&self, other: &Stack) -> bool {
        self.layout == other.layout && self.odd_quirks().eq(other.odd_quirks())
    }

    /// True if the SYN has neither options nor odd quirks, so that its length describes it as well.
    pub fn is_bare(&self) -> bool {
        self.layout == P0fLayout::default() && self.odd_quirks().next().is_none()
    }

    /// True if a common operating system may send it.
    pub fn is_common(&self) -> bool {
        // The SYN's main options must appear in this order, and some may be missing.
        let follows = |order: &[u8; 4]| {
            let mut rest = order.iter();
            let mut main = self.layout.kinds.iter().filter(|kind| order.contains(kind));
            main.all(|kind| rest.any(|next| next == kind))
        };
        !self.is_abnormal() && COMMON_ORDERS.iter().any(follows)
    }

    /// True if no operating system is expected to send it, not even a rare one.
    pub fn is_abnormal(&self) -> bool {
        self.odd_quirks().next().is_some() || !self.layout.kinds.contains(&MSS)
    }

    fn odd_quirks(&self) -> impl Iterator<Item = &P0fQuirk> {
        self.quirks.iter().filter(|quirk| !ORDINARY_QUIRKS.contains(quirk))
    }
}
