//! The last good addresses of the host names in address sets and `adminNetworks`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sluice_sets::{AddressList, ListState};

/// The results of asking for a name's IPv4 and IPv6 addresses, in this order.
pub type HostLookup = [Result<Vec<IpAddr>, String>; 2];

/// Its field names are a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostState {
    pub addresses: BTreeSet<IpAddr>,
    /// When all of the addresses were last confirmed, in Unix milliseconds.
    pub resolved_at: Option<i64>,
    /// Why the latest lookup failed.
    pub error: Option<String>,
}

impl HostState {
    /// Returns the state after a lookup. A family whose query failed keeps its addresses. A lookup without any address
    /// changes neither family.
    #[must_use]
    pub fn after(&self, lookup: &HostLookup, now: i64) -> HostState {
        let error = lookup.iter().find_map(|answer| answer.clone().err());
        let mut addresses: BTreeSet<IpAddr> = lookup.iter().flatten().flatten().copied().collect();
        if addresses.is_empty() {
            let error = error.unwrap_or_else(|| "the name has no address: check its spelling".to_owned());
            return HostState { error: Some(error), ..self.clone() };
        }

        let confirmed_count = addresses.len();
        let [v4_answer, v6_answer] = lookup;
        for address in &self.addresses {
            let answer = if address.is_ipv6() { v6_answer } else { v4_answer };
            if answer.is_err() {
                addresses.insert(*address);
            }
        }
        let are_all_confirmed = addresses.len() == confirmed_count;
        let resolved_at = if are_all_confirmed { Some(now) } else { self.resolved_at };
        HostState { addresses, resolved_at, error }
    }

    /// Returns the addresses as a list of an address set.
    ///
    /// A name that has never resolved is an empty list with a warning, so that it does not hold up the rest of its set.
    pub fn list(&self) -> ListState {
        let mut fault = None;
        let mut warnings = Vec::new();
        if let Some(error) = &self.error {
            if self.addresses.is_empty() {
                warnings.push(format!("adds nothing: {error}"));
            } else {
                fault = Some(error.clone());
            }
        }
        let addresses = self.addresses.iter().map(|address| ipnet::IpNet::from(*address)).collect();
        let list = AddressList { addresses, warnings, ..AddressList::default() };
        ListState { good: Some(Arc::new(list)), fault, fetched: self.resolved_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_with_addresses_replaces_a_family() {
        let (old, new, v6) =
            (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]), IpAddr::from([1u16; 8]));
        let known = HostState::default().after(&[Ok(vec![old]), Ok(vec![v6])], 1);
        let failed = || Err("timed out".to_owned());
        for (lookup, addresses, resolved_at) in [
            ([Ok(vec![new]), Ok(vec![])], vec![new], 2),
            ([Ok(vec![new]), failed()], vec![new, v6], 1),
            ([failed(), Ok(vec![])], vec![old, v6], 1),
            ([Ok(vec![]), Ok(vec![])], vec![old, v6], 1),
        ] {
            let state = known.after(&lookup, 2);
            assert_eq!((Vec::from_iter(state.addresses), state.resolved_at), (addresses, Some(resolved_at)));
            assert_eq!(state.error.is_some(), resolved_at == 1);
        }
    }
}
