//! The addresses of a set that a node has brought. No I/O.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_address_set::{AddressSet, Timetable};
use sluice_plan::{Hash, encode};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptSet {
    lasting: Vec<IpNet>,
    /// The other prefixes, each with its expiry time in Unix milliseconds.
    timed: Vec<(i64, IpNet)>,
}

impl KeptSet {
    pub fn add(&mut self, addresses: &AddressSet, timetable: &Timetable) {
        let timed = timetable.pending(i64::MIN);
        self.lasting.extend(addresses.without(&timed.iter().map(|(_, prefix)| *prefix).collect()).iter());
        self.timed.extend_from_slice(timed);
    }

    pub fn expire(&mut self, now: i64) {
        self.timed.retain(|(expiry, _)| *expiry > now);
    }

    pub fn remove(&mut self, returned: &AddressSet) {
        self.lasting = self.lasting().without(returned).iter().collect();
        let mut timed = Vec::new();
        for &(expiry, prefix) in &self.timed {
            if returned.overlap(prefix).is_none() {
                timed.push((expiry, prefix));
            } else {
                timed.extend(
                    AddressSet::collect([prefix]).without(returned).iter().map(|rest| (expiry, rest)),
                );
            }
        }
        self.timed = timed;
    }

    pub fn is_empty(&self) -> bool {
        self.lasting.is_empty() && self.timed.is_empty()
    }

    pub fn last_expiry(&self) -> Option<i64> {
        self.timed.iter().map(|(expiry, _)| *expiry).max()
    }

    pub fn hash(&self) -> Hash {
        Hash::of(&encode(self))
    }

    pub fn addresses(&self) -> AddressSet {
        self.lasting.iter().copied().chain(self.timed.iter().map(|(_, prefix)| *prefix)).collect()
    }

    /// Returns each prefix with its expiry time, if it has one.
    pub fn entries(&self) -> impl Iterator<Item = (IpNet, Option<i64>)> {
        let lasting = self.lasting.iter().map(|prefix| (*prefix, None));
        lasting.chain(self.timed.iter().map(|(expiry, prefix)| (*prefix, Some(*expiry))))
    }

    pub fn timetable(&self) -> Timetable {
        Timetable::new(&self.timed, &self.lasting())
    }

    fn lasting(&self) -> AddressSet {
        self.lasting.iter().copied().collect()
    }
}
