//! Limits on the lists in a match. The API's schema has the same ones.

use crate::filter::{Match, PrefixSet};

/// The maximum number of prefixes, protocols, port ranges or ICMP types in one list.
pub const MAX_ENTRIES: usize = 64;
/// The maximum number of ranges of lengths or TTLs.
pub const MAX_FEW_ENTRIES: usize = 16;
pub const MAX_PAYLOADS: usize = 8;
pub const MAX_DNS_NAMES: usize = 1_024;

impl Match {
    /// Returns the API name of a list that exceeds its limit. It checks the lists that can grow in a generated rule.
    pub fn overlong_list(&self) -> Option<&'static str> {
        let prefixes = |set: &PrefixSet| set.v4.len() + set.v6.len();
        let lists = [
            ("sources", self.sources.as_ref().map_or(0, prefixes), MAX_ENTRIES),
            ("protocols", self.protocols.len(), MAX_ENTRIES),
            ("sourcePorts", self.source_ports.len(), MAX_ENTRIES),
            ("destinationPorts", self.destination_ports.len(), MAX_ENTRIES),
            ("icmp", self.icmp.len(), MAX_ENTRIES),
            ("length", self.length.len(), MAX_FEW_ENTRIES),
            ("ttl", self.hop_limit.len(), MAX_FEW_ENTRIES),
            ("payload", self.payload.len(), MAX_PAYLOADS),
            ("dns.names", self.patterns.dns.as_ref().map_or(0, |dns| dns.names.len()), MAX_DNS_NAMES),
        ];
        lists.into_iter().find(|(_, length, limit)| length > limit).map(|(name, ..)| name)
    }
}
