//! The addresses of the host names in address sets and `adminNetworks`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sluice_crds::MAX_HOST_ADDRESSES;
use sluice_sets::{AddressList, ListState};

/// An address lasts this many TTLs after the last answer that had it, because clients and their caches still use it.
const LIFETIME_TTLS: u32 = 3;
/// A name with a short TTL needs many answers to show all of its addresses.
const MIN_LIFETIME: Duration = Duration::from_mins(5);
/// Limits how long an address that has changed hands keeps its access. It is twice the longest pause between lookups.
const MAX_LIFETIME: Duration = Duration::from_hours(2);

/// The answers for a name's IPv4 and IPv6 addresses, in this order.
pub type HostLookup = [HostAnswer; 2];

type IsOfFamily = fn(&IpAddr) -> bool;

/// The result of one query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostAnswer {
    /// It has at least one address. `ttl` is the shortest TTL of the addresses and of the aliases that lead to them.
    Records {
        addresses: Vec<IpAddr>,
        ttl: Duration,
    },
    /// The name has no address of this family.
    NoRecords,
    /// NXDOMAIN.
    NoSuchName,
    Failed(String),
}

impl HostAnswer {
    pub fn addresses(&self) -> &[IpAddr] {
        if let HostAnswer::Records { addresses, .. } = self { addresses } else { &[] }
    }

    pub fn ttl(&self) -> Option<Duration> {
        if let HostAnswer::Records { ttl, .. } = self { Some(*ttl) } else { None }
    }

    pub fn error(&self) -> Option<&str> {
        if let HostAnswer::Failed(error) = self { Some(error) } else { None }
    }
}

/// Its field names are a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostState {
    /// The addresses of the latest answers that had any.
    pub addresses: BTreeSet<IpAddr>,
    /// When all of the addresses were last confirmed, in Unix milliseconds.
    pub resolved_at: Option<i64>,
    /// Why the latest lookup failed.
    pub error: Option<String>,
    /// The addresses of recent answers, each with the end of its lifetime in Unix milliseconds. They are not stored, because the
    /// previous release could not read an index with them.
    #[serde(skip)]
    pub recent: BTreeMap<IpAddr, i64>,
}

impl HostState {
    /// Returns the state after a lookup. Addresses end only with an answer, so a family whose query failed keeps all of them.
    #[must_use]
    pub fn after(&self, lookup: &HostLookup, now: i64) -> HostState {
        let answered: BTreeSet<IpAddr> = lookup.iter().flat_map(HostAnswer::addresses).copied().collect();
        let mut state = HostState { error: problem(lookup), ..HostState::default() };
        let [v4_answer, v6_answer] = lookup;
        let families: [(&HostAnswer, IsOfFamily); 2] =
            [(v4_answer, IpAddr::is_ipv4), (v6_answer, IpAddr::is_ipv6)];
        for (answer, is_of_family) in families {
            let mut addresses: BTreeSet<IpAddr> =
                self.addresses.iter().copied().filter(is_of_family).collect();
            let mut recent = self.recent.clone();
            recent.retain(|address, _| is_of_family(address));

            match answer {
                HostAnswer::Failed(_) => {}
                HostAnswer::NoSuchName => continue,
                HostAnswer::Records { .. } | HostAnswer::NoRecords => {
                    // A restart has lost the lifetimes of the stored addresses.
                    for address in &addresses {
                        recent.entry(*address).or_insert_with(|| end_of_lifetime(Duration::ZERO, now));
                    }
                    renew(&mut recent, answer, now);
                    if answered.is_empty() {
                        // A dynamic name may be empty for a moment, which must not lock its administrator out.
                        addresses.retain(|address| recent.contains_key(address));
                    } else {
                        addresses = answer.addresses().iter().copied().collect();
                    }
                }
            }
            state.addresses.extend(addresses);
            state.recent.extend(recent);
        }

        let are_all_confirmed = !answered.is_empty() && state.addresses == answered;
        state.resolved_at = if are_all_confirmed { Some(now) } else { self.resolved_at };
        state
    }

    /// Returns the addresses that a set has for the name: those of the latest answers, and those of other recent ones.
    pub fn recent_addresses(&self) -> BTreeSet<IpAddr> {
        self.addresses.iter().chain(self.recent.keys()).copied().collect()
    }

    /// Forgets the addresses that the latest answers lack.
    pub fn forget_earlier_addresses(&mut self) {
        self.recent.retain(|address, _| self.addresses.contains(address));
    }

    /// Returns the addresses as a list of an address set.
    ///
    /// A name without addresses is an empty list with a warning, so that it does not hold up the rest of its set.
    pub fn list(&self) -> ListState {
        let addresses = self.recent_addresses();
        let mut fault = None;
        let mut warnings = Vec::new();
        if let Some(error) = &self.error {
            if addresses.is_empty() {
                warnings.push(format!("adds nothing: {error}"));
            } else {
                fault = Some(error.clone());
            }
        }
        let addresses = addresses.into_iter().map(ipnet::IpNet::from).collect();
        let list = AddressList { addresses, warnings, ..AddressList::default() };
        ListState { good: Some(Arc::new(list)), fault, fetched: self.resolved_at }
    }
}

fn problem(lookup: &HostLookup) -> Option<String> {
    if let Some(error) = lookup.iter().find_map(HostAnswer::error) {
        return Some(error.to_owned());
    }
    if lookup.iter().all(|answer| answer.addresses().is_empty()) {
        return Some("the name has no address: check its spelling".to_owned());
    }
    None
}

fn end_of_lifetime(ttl: Duration, now: i64) -> i64 {
    let lifetime = ttl.saturating_mul(LIFETIME_TTLS).clamp(MIN_LIFETIME, MAX_LIFETIME);
    now + lifetime.as_millis() as i64
}

/// Applies an answer to the recent addresses of its family. Above the limit, those that would end first make room.
fn renew(recent: &mut BTreeMap<IpAddr, i64>, answer: &HostAnswer, now: i64) {
    recent.retain(|_, end| *end > now);
    let new_end = end_of_lifetime(answer.ttl().unwrap_or_default(), now);
    for address in answer.addresses() {
        // A cache counts the TTL down, which must not shorten a lifetime.
        let end = recent.entry(*address).or_insert(new_end);
        *end = new_end.max(*end);
    }

    let surplus = recent.len().saturating_sub(MAX_HOST_ADDRESSES);
    let mut earlier: Vec<IpAddr> =
        recent.keys().filter(|address| !answer.addresses().contains(address)).copied().collect();
    earlier.sort_by_key(|address| recent[address]);
    for address in earlier.iter().take(surplus) {
        recent.remove(address);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::HostAnswer::{NoRecords, NoSuchName};
    use super::*;

    const OLD: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    const NEW: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));
    const V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1));
    const MINUTE_MS: i64 = 60_000;

    fn records(address: IpAddr, ttl_seconds: u64) -> HostAnswer {
        HostAnswer::Records { addresses: vec![address], ttl: Duration::from_secs(ttl_seconds) }
    }

    fn failed() -> HostAnswer {
        HostAnswer::Failed("timed out".to_owned())
    }

    #[test]
    fn only_an_answer_ends_an_address() {
        let known = HostState::default().after(&[records(OLD, 5), records(V6, 5)], 0);
        for (lookup, minutes, latest, recent) in [
            ([records(NEW, 5), NoRecords], 4, vec![NEW], vec![OLD, NEW, V6]),
            ([records(NEW, 5), NoRecords], 5, vec![NEW], vec![NEW]),
            ([records(NEW, 5), failed()], 999, vec![NEW, V6], vec![NEW, V6]),
            ([failed(), failed()], 999, vec![OLD, V6], vec![OLD, V6]),
            ([NoRecords, NoRecords], 4, vec![OLD, V6], vec![OLD, V6]),
            ([NoRecords, NoRecords], 5, vec![], vec![]),
            ([NoSuchName, NoSuchName], 1, vec![], vec![]),
            ([failed(), NoSuchName], 1, vec![OLD], vec![OLD]),
        ] {
            let now = minutes * MINUTE_MS;
            let state = known.after(&lookup, now);
            assert_eq!(Vec::from_iter(state.addresses.clone()), latest, "{lookup:?} after {minutes} minutes");
            assert_eq!(
                Vec::from_iter(state.recent_addresses()),
                recent,
                "{lookup:?} after {minutes} minutes"
            );
            assert_eq!(state.error.is_none(), state.resolved_at == Some(now), "{lookup:?}");
        }
    }

    #[test]
    fn a_lifetime_is_three_ttls_within_bounds() {
        for (ttl_seconds, minutes) in [(0, 5), (600, 30), (86_400, 120)] {
            let state = HostState::default().after(&[records(OLD, ttl_seconds), NoRecords], 0);
            assert_eq!(state.recent[&OLD], minutes * MINUTE_MS, "{ttl_seconds}");
        }
    }

    #[test]
    fn the_oldest_addresses_make_room_for_new_ones() {
        let address = |host: u8| IpAddr::from([192, 0, 2, host]);
        let mut state = HostState::default();
        for host in 0..100 {
            state = state.after(&[records(address(host), 5), records(V6, 5)], host.into());
        }
        assert_eq!(state.recent_addresses(), (36..100).map(address).chain([V6]).collect());
    }

    #[test]
    fn a_stored_address_gets_a_new_lifetime() {
        let restored = HostState { addresses: [OLD].into(), ..HostState::default() };
        let state = restored.after(&[records(NEW, 5), NoRecords], 0);
        assert_eq!(state.recent_addresses(), [OLD, NEW].into());
    }
}
