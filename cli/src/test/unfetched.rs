//! Finds the tests whose verdict depends on a feed or a host name that was not fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::evaluate::Interpreter;
use crate::policies::Policies;

/// Above this number of unknown lookups there are too many combinations to try, and the verdict counts as unknown.
const MAX_UNKNOWNS: usize = 16;

/// The question whether a set contains an address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Lookup<'a> {
    set: &'a str,
    address: IpAddr,
}

/// Returns a set whose real contents could change the frame's verdict.
pub fn deciding_set<'a>(
    policies: &'a Policies,
    interpreter: &mut Interpreter,
    frame: &[u8],
) -> Option<&'a str> {
    let ip = interpreter.parse(frame).ip?;
    let lookups = lookups(policies, ip.source, ip.destination);
    let unknown: Vec<Lookup> =
        lookups.iter().copied().filter(|lookup| is_unknown(policies, *lookup)).collect();
    if unknown.len() > MAX_UNKNOWNS {
        return Some(unknown[0].set);
    }

    let verdict = interpreter.decide(frame).verdict;
    // Each bit of `flips` inverts the result of one unknown lookup.
    for flips in 1..(1u32 << unknown.len()) {
        let is_flipped = |lookup| unknown.binary_search(&lookup).is_ok_and(|bit| flips & (1 << bit) != 0);
        // Only the packet's two addresses are looked up, so each simulated set holds at most those.
        let mut sets = BTreeMap::new();
        for &Lookup { set, .. } in &lookups {
            let is_member = |&address: &IpAddr| {
                let lookup = Lookup { set, address };
                known_result(policies, lookup) != is_flipped(lookup)
            };
            let members = [ip.source, ip.destination].into_iter().filter(is_member);
            sets.insert(set.to_owned(), members.map(IpNet::from).collect());
        }
        if interpreter.decide_with_sets(frame, sets).verdict != verdict {
            let last_flipped = flips.ilog2() as usize;
            return Some(unknown[last_flipped].set);
        }
    }
    None
}

/// Returns the lookups that the rules make for a packet with these addresses.
fn lookups(policies: &Policies, source: IpAddr, destination: IpAddr) -> BTreeSet<Lookup<'_>> {
    let mut lookups = BTreeSet::new();
    for rule in policies.filters.iter().flat_map(|filter| &filter.rules) {
        if let Some(sources) = &rule.matches.sources {
            lookups.extend(sources.sets.iter().map(|set| Lookup { set, address: source }));
        }
        if let Some(destinations) = &rule.matches.destinations {
            lookups.extend(destinations.sets.iter().map(|set| Lookup { set, address: destination }));
        }
    }
    lookups
}

/// Returns the result of the lookup while the unfetched lists are empty.
fn known_result(policies: &Policies, lookup: Lookup) -> bool {
    policies.sets.get(lookup.set).is_some_and(|contents| contents.contains(lookup.address))
}

/// Whether an unfetched list could change the result of the lookup.
fn is_unknown(policies: &Policies, lookup: Lookup) -> bool {
    let known = known_result(policies, lookup);
    let mut alternatives = policies.possible_sets.iter().filter(|(name, _)| name == lookup.set);
    alternatives.any(|(_, contents)| contents.contains(lookup.address) != known)
}
