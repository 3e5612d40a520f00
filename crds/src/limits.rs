//! Limits on list lengths that several schemas share.

/// The maximum number of virtual addresses that a balancer may have.
pub const MAX_ADDRESSES: usize = 8;
/// The most port entries of one balancer, and of all balancers that share a VIP. A range counts once.
pub const MAX_PORTS: usize = 64;

/// The maximum number of feeds that a set may draw from.
pub const MAX_SET_FEEDS: usize = 8;

/// The maximum number of entries that a list of a match may have.
pub const MAX_ENTRIES: usize = 64;
/// A smaller maximum for fields that have few values or are rarely used. The API server estimates the cost of CEL rules as if
/// every list were full.
pub const MAX_FEW_ENTRIES: usize = 16;
