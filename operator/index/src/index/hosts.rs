//! Applies the addresses of host names to address sets and to the fleet configuration.

use std::collections::BTreeSet;

use sluice_plan::Fleet;

use super::Index;
use crate::desired::SourceError;
use crate::hosts::{HostLookup, HostState};
use crate::sets;

/// An unchanged answer is committed this often, so that its age is roughly right after a restart.
const COMMIT_INTERVAL_MS: i64 = 3_600_000;

impl Index {
    /// Returns the names to resolve.
    pub fn host_names(&self) -> BTreeSet<String> {
        sets::hosts(&self.state.entries).chain(self.state.fleet.admin_hosts()).cloned().collect()
    }

    /// Records a lookup at `now`, in Unix milliseconds. Returns true if a commit is due.
    pub fn set_host(&mut self, name: &str, lookup: &HostLookup, now: i64) -> bool {
        let is_in_set = sets::hosts(&self.state.entries).any(|host| host == name);
        let is_admin = self.state.fleet.admin_hosts().any(|host| host == name);
        if !is_in_set && !is_admin {
            return false;
        }
        let state = self.state.hosts.entry(name.to_owned()).or_default();
        let before = std::mem::replace(state, state.after(lookup, now));
        if !is_in_set {
            state.forget_earlier_addresses();
        }

        let commit_interval_number = |state: &HostState| state.resolved_at.map(|at| at / COMMIT_INTERVAL_MS);
        let is_due = before.recent_addresses() != state.recent_addresses()
            || (is_admin && before.addresses != state.addresses)
            || before.error != state.error
            || commit_interval_number(&before) != commit_interval_number(state);
        if is_due {
            self.resolve_sets();
        }
        is_due
    }

    /// Describes the names of `adminNetworks` for which the failsafe does not keep SSH open.
    pub fn admin_host_problems(&self) -> impl Iterator<Item = SourceError> {
        self.state.fleet.admin_hosts().filter_map(|name| {
            let state = self.state.hosts.get(name)?;
            let ports = self.resolved_fleet().failsafe.ports;
            let is_open = |address| ports.iter().any(|entry| entry.is_ssh() && entry.is_open_to(address));
            let cause = match state.addresses.iter().find(|address| !is_open(**address)) {
                Some(address) => format!("it has no room for {address}: list fewer sources"),
                None if state.addresses.is_empty() => state.error.clone()?,
                None => return None,
            };
            let message = format!("the failsafe does not pass its SSH: {cause}");
            Some(SourceError { place: format!("{name} of adminNetworks"), message })
        })
    }

    /// Adds only the latest addresses of each name. An earlier one may belong to a stranger, and would take room in the failsafe.
    pub(super) fn resolved_fleet(&self) -> Fleet {
        let states = self.state.fleet.admin_hosts().filter_map(|name| self.state.hosts.get(name));
        self.state.fleet.clone().with_admin_addresses(states.flat_map(|state| &state.addresses).copied())
    }

    pub(super) fn forget_unused_hosts(&mut self) {
        let used = self.host_names();
        self.state.hosts.retain(|name, _| used.contains(name));
    }
}
