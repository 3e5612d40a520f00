//! Decides how lookups change the table of next hops.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::NextHop;
use sluice_balance::checks::Path;
use sluice_netdev::Unresolved;
use sluice_tunnel::from_abi;
use tokio::time::Instant;

use super::lookup::{Lookup, Source};

/// A hop that the active plan does not use is kept this long, because a plan that is still loading may need it.
const KEEP_UNUSED: Duration = Duration::from_secs(60);

type Hops = BTreeMap<IpAddr, NextHop>;

/// Returns the table after the lookups. A neighbour that does not answer keeps its last known MAC address.
pub fn merge(before: &Hops, lookups: &BTreeMap<IpAddr, Lookup>, expired: &BTreeSet<IpAddr>) -> Hops {
    let mut hops = before.clone();
    hops.retain(|backend, _| !expired.contains(backend));
    for (backend, lookup) in lookups {
        match lookup {
            Lookup::Found(hop) => {
                hops.insert(*backend, *hop);
            }
            Lookup::Missing(Unresolved::Asked) | Lookup::Failed(_) => {}
            Lookup::Missing(_) => {
                hops.remove(backend);
            }
        }
    }
    hops
}

/// Returns a backend's path, given its hop after [`merge`].
pub fn path(lookup: Lookup, hop: Option<&NextHop>, sources: &[Source]) -> Path {
    match (hop, lookup) {
        (Some(&hop), _) | (None, Lookup::Found(hop)) => {
            Path::Resolved { hop, other_source: other_source(from_abi(hop.source), sources) }
        }
        (None, Lookup::Missing(Unresolved::Local)) => Path::Local,
        (None, Lookup::Missing(reason)) => Path::Unresolved(reason.to_string()),
        (None, Lookup::Failed(error)) => Path::Unresolved(error),
    }
}

/// Chooses an address of the other family. One on the same interface is most likely to be reachable from the backend.
fn other_source(source: IpAddr, sources: &[Source]) -> Option<IpAddr> {
    let index = sources.iter().find(|candidate| candidate.address == source).map(|candidate| candidate.index);
    let candidates = sources.iter().filter(|candidate| candidate.address.is_ipv4() != source.is_ipv4());
    candidates.min_by_key(|candidate| Some(candidate.index) != index).map(|candidate| candidate.address)
}

/// The hops that the active plan does not use, with the time at which that was first seen.
#[derive(Default)]
pub struct Unused(BTreeMap<IpAddr, Instant>);

impl Unused {
    pub fn track(&mut self, hops: &Hops, wanted: &BTreeSet<IpAddr>, now: Instant) {
        let unused = hops.keys().filter(|backend| !wanted.contains(backend));
        self.0 = unused.map(|backend| (*backend, self.0.get(backend).copied().unwrap_or(now))).collect();
    }

    pub fn expired(&self, wanted: &BTreeSet<IpAddr>, now: Instant) -> BTreeSet<IpAddr> {
        let expired = self
            .0
            .iter()
            .filter(|(backend, since)| now >= **since + KEEP_UNUSED && !wanted.contains(backend));
        expired.map(|(backend, _)| *backend).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const BACKEND: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

    fn hop(mac: u8) -> NextHop {
        NextHop { destination_mac: [mac; 6], ..NextHop::default() }
    }

    /// Returns the hop of a resolved backend after one more lookup, and whether its path is usable.
    fn after(lookup: Lookup) -> (Option<NextHop>, bool) {
        let hops = merge(&[(BACKEND, hop(1))].into(), &[(BACKEND, lookup.clone())].into(), &BTreeSet::new());
        (hops.get(&BACKEND).copied(), path(lookup, hops.get(&BACKEND), &[]).is_usable())
    }

    #[test]
    fn only_a_lost_route_removes_a_hop() {
        assert_eq!(after(Lookup::Missing(Unresolved::Asked)), (Some(hop(1)), true));
        assert_eq!(after(Lookup::Failed("no buffer space".into())), (Some(hop(1)), true));
        assert_eq!(after(Lookup::Found(hop(2))), (Some(hop(2)), true));
        assert_eq!(after(Lookup::Missing(Unresolved::NoRoute)), (None, false));
        assert_eq!(after(Lookup::Missing(Unresolved::Local)), (None, true));
    }

    #[test]
    fn a_prepared_hop_survives_until_its_plan_is_active() {
        let (hops, none, start) = (Hops::from([(BACKEND, hop(1))]), BTreeSet::new(), Instant::now());
        let mut unused = Unused::default();
        unused.track(&hops, &none, start);
        unused.track(&hops, &none, start + KEEP_UNUSED / 2);
        assert_eq!(unused.expired(&none, start + KEEP_UNUSED / 2), none);
        assert_eq!(unused.expired(&[BACKEND].into(), start + KEEP_UNUSED), none);
        let expired = unused.expired(&none, start + KEEP_UNUSED);
        assert!(merge(&hops, &BTreeMap::new(), &expired).is_empty());
    }

    #[test]
    fn the_other_familys_source_is_on_the_same_interface_if_possible() {
        let sources = [(2, "172.17.0.1"), (3, "192.0.2.1"), (3, "2001:db8::1"), (4, "2001:db8:4::1")]
            .map(|(index, address)| Source { index, address: address.parse().expect("an address") });
        assert_eq!(other_source(sources[2].address, &sources), Some(sources[1].address));
        assert_eq!(other_source(sources[3].address, &sources), Some(sources[0].address));
        assert_eq!(other_source(sources[0].address, &sources[..2]), None);
    }
}
