//! The numbers that stand for properties of a packet which are no plain header fields.

use crate::filter::NO_VLAN;

/// The protocol of an IPv6 packet whose extension headers cannot be followed to their end.
pub const UNKNOWN_PROTOCOL: u128 = 256;

// Each packet has exactly one of these five values in the field `Fragment`.
pub const WHOLE: u128 = 0;
pub const FIRST: u128 = 1;
pub const FIRST_TINY: u128 = 2;
pub const LATER: u128 = 3;
pub const LATER_TINY: u128 = 4;

// These values stand for a field that is missing or cut off. Each lies just above the field's real values.
pub(super) const NO_PORT: u128 = 1 << 16;
pub(super) const NO_FLAGS: u128 = 1 << 8;
pub(super) const NO_ICMP: u128 = 1 << 16;
pub(super) const NO_ETHER_TYPE: u128 = 1 << 16;
pub(super) const NO_MAC: u128 = 1 << 48;
pub(super) const TRUNCATED_VLAN: u128 = NO_VLAN as u128 + 1;

/// The field `IpOptions` is 0 for a header of 20 bytes. Otherwise it is 1 plus one bit for each of eight kinds of options.
pub const MAX_IP_OPTIONS: u128 = 1 + 0xff;
/// The field `ExtensionHeaders` has one bit for each of eight kinds of headers.
pub const MAX_EXTENSION_HEADERS: u128 = 0xff;
