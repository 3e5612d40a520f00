//! Names the sets that hold a block list which has outgrown one XdpAddressSet.
//!
//! The hash of a prefix selects its part, so a call reads and writes only the parts of its addresses. The main set includes all parts.

use ipnet::IpNet;
use sluice_crds::XdpAddressSet;
use sluice_plan::Hash;

use super::objects::NAME;

/// The number of blocks that the list is sure to hold. Each part is then about 83% full.
pub const MAX_BLOCKS: usize = 100_000;
/// Stored lists depend on this number and on the hash, so neither may change.
const PARTS: u32 = 24;
/// A set includes at most 16 others. The main set therefore includes the first part of each group, and that part the rest.
const PARTS_PER_GROUP: usize = 12;

/// Returns the name of the part that holds the blocks of this prefix.
pub fn of(prefix: &IpNet) -> String {
    let [a, b, c, d, ..] = Hash::of(prefix.to_string().as_bytes()).0;
    name(u32::from_be_bytes([a, b, c, d]) % PARTS)
}

pub fn all() -> Vec<String> {
    (0..PARTS).map(name).collect()
}

/// Returns each set with the sets that it includes, in three stages. A set includes only those of earlier stages.
pub fn stages() -> [Vec<(String, Vec<String>)>; 3] {
    let mut leaves = Vec::new();
    let mut heads = Vec::new();
    for (head, rest) in all().chunks(PARTS_PER_GROUP).filter_map(<[String]>::split_first) {
        leaves.extend(rest.iter().map(|leaf| (leaf.clone(), Vec::new())));
        heads.push((head.clone(), rest.to_vec()));
    }
    let main = (NAME.to_owned(), heads.iter().map(|(head, _)| head.clone()).collect());
    [leaves, heads, vec![main]]
}

/// Whether the main set includes the parts.
pub fn is_divided(main: &XdpAddressSet) -> bool {
    main.spec.sets.iter().any(|set| set.as_str() == name(0))
}

/// Whether this is the name of the main set or of a part.
pub fn is_of_list(set: &str) -> bool {
    set == NAME || is_part(set)
}

pub fn is_part(set: &str) -> bool {
    set.starts_with(NAME) && (0..PARTS).any(|part| name(part) == set)
}

fn name(part: u32) -> String {
    format!("{NAME}-{:02}", part + 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::{IpAddr, Ipv4Addr};

    use sluice_crds::{MAX_SET_ENTRIES, MAX_SET_NAMES};

    use super::*;

    #[test]
    fn a_prefix_keeps_its_part() {
        let parts = ["192.0.2.7/32", "2001:db8::/32"].map(|prefix| of(&prefix.parse().unwrap()));
        assert_eq!(parts, ["sluice-blocked-03", "sluice-blocked-19"]);
    }

    #[test]
    fn the_parts_hold_a_full_list_of_adjacent_addresses() {
        let mut sizes = BTreeMap::<String, usize>::new();
        for host in 0..MAX_BLOCKS as u32 {
            *sizes.entry(of(&IpAddr::from(Ipv4Addr::from(0xc612_0000 + host)).into())).or_default() += 1;
        }
        assert!(sizes.keys().eq(&all()) && sizes.values().all(|size| *size < MAX_SET_ENTRIES), "{sizes:?}");
        assert!(stages().iter().flatten().all(|(_, included)| included.len() <= MAX_SET_NAMES));
    }
}
