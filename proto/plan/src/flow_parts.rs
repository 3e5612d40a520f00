//! Splits a rule with long lists of ranges into parts that together match the same packets.

use crate::{FlowRanges, FlowRule};

/// FRR 8.4 ends the session if a component has more comparisons. The limit also keeps a rule below 240 bytes, from which
/// GoBGP 3.10 cannot decode it.
const MAX_COMPARISONS: usize = 5;
/// Bounds the entries that one rule takes in the router's table.
pub const MAX_FLOW_PARTS: usize = 16;
/// The accessor of each list of ranges in a rule.
const LISTS: [fn(&mut FlowRule) -> &mut FlowRanges; 7] = [
    |rule| &mut rule.protocols,
    |rule| &mut rule.destination_ports,
    |rule| &mut rule.source_ports,
    |rule| &mut rule.icmp_types,
    |rule| &mut rule.icmp_codes,
    |rule| &mut rule.lengths,
    |rule| &mut rule.dscp,
];

impl FlowRule {
    /// Returns the FlowSpec routes that a router gets for this rule, or `None` if it needs more than [`MAX_FLOW_PARTS`].
    pub fn parts(&self) -> Option<Vec<FlowRule>> {
        let mut parts = vec![self.clone()];
        // Each list multiplies the parts by the number of its groups.
        for list in LISTS {
            for mut part in std::mem::take(&mut parts) {
                for group in groups(list(&mut part)) {
                    if parts.len() == MAX_FLOW_PARTS {
                        return None;
                    }
                    *list(&mut part) = group;
                    parts.push(part.clone());
                }
            }
        }
        Some(parts)
    }
}

/// Splits the ranges into groups that need at most [`MAX_COMPARISONS`] each. An empty list gives one empty group.
fn groups(ranges: &[(u16, u16)]) -> Vec<FlowRanges> {
    let mut groups = Vec::new();
    let mut group = Vec::new();
    let mut comparisons = 0;
    for &(first, last) in ranges {
        // A range compares both of its ends.
        let needed = if first == last { 1 } else { 2 };
        if comparisons + needed > MAX_COMPARISONS {
            groups.push(std::mem::take(&mut group));
            comparisons = 0;
        }
        group.push((first, last));
        comparisons += needed;
    }
    groups.push(group);
    groups
}
