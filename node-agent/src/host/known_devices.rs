//! Remembers the node's network devices across restarts and boots, so that they are filtered before they carry traffic.
//!
//! `docs/design/boots.md` explains the rules.

mod device;
mod identity;
mod setup;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use sluice_netdev::{Facts, Nic, outward_interfaces};
use sluice_plan::NodePlan;

use self::device::{Device, Observation, Role};
use crate::storage::keys::DEVICES;
use crate::store::Store;

/// The number of absent devices that are remembered. Virtual machines and tunnels leave many behind.
const MAX_ABSENT: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownDevices(Vec<Device>);

impl KnownDevices {
    /// Returns no devices if the record is unreadable. The agent then learns them again.
    pub fn read(store: &Store) -> KnownDevices {
        store.get(DEVICES).unwrap_or_default().unwrap_or_default()
    }

    /// Forgets the indexes, which a boot assigns anew.
    pub fn note_boot(&mut self) {
        self.0.iter_mut().for_each(Device::expect_again);
    }

    /// Whether one of the interfaces is a remembered device that has not had its role since the boot or its removal.
    pub fn expects_any(&self, nics: &[Nic]) -> bool {
        let nics = Vec::from_iter(nics);
        self.0.iter().any(|device| device.is_expected() && device.position_in(&nics).is_some())
    }

    /// Learns from freshly read facts, and adds the memory to them. `plan` is the active plan.
    pub fn complete(&mut self, facts: &mut Facts, plan: &NodePlan, store: &Store) {
        let before = self.clone();
        self.follow(facts, plan, Instant::now());
        if *self != before
            && let Err(error) = store.put(DEVICES, self)
        {
            tracing::warn!(%error, "cannot store the node's uplinks");
        }
    }

    fn follow(&mut self, facts: &mut Facts, plan: &NodePlan, now: Instant) {
        let present = self.learn(&Observation { facts, outward: outward_interfaces(facts), plan, now });

        let mut uplinks = BTreeSet::new();
        for (index, device) in present.iter().zip(&self.0) {
            let Some(position) = facts.nics.iter().position(|nic| nic.index == *index) else { continue };
            let role = device.remembered_role(&facts.nics[position], facts);
            let former_names = device.former_names(&facts.nics[position], facts, plan);
            let nic = &mut facts.nics[position];
            nic.former_names = former_names;
            nic.was_outward = role == Role::Outward;
            if role == Role::Uplink {
                uplinks.insert(*index);
            }
        }
        facts.add_uplinks(&uplinks);
    }

    /// Puts the devices that exist first, and returns their indexes in the same order.
    fn learn(&mut self, observation: &Observation<'_>) -> Vec<u32> {
        let facts = observation.facts;
        let mut unclaimed: Vec<&Nic> = facts.nics.iter().collect();
        let mut present = Vec::new();
        let mut absent = Vec::new();

        // A device whose index is known claims its interface before a similar one can.
        let mut devices = std::mem::take(&mut self.0);
        devices.iter_mut().for_each(|device| device.check_index(facts));
        devices.sort_by_key(Device::is_expected);
        for device in devices {
            match device.position_in(&unclaimed) {
                Some(position) => {
                    let nic = unclaimed.remove(position);
                    present.extend(device.after(nic, observation).map(|device| (nic.index, device)));
                }
                None => absent.push(device),
            }
        }
        for nic in unclaimed {
            present.extend(Device::of(nic, observation).map(|device| (nic.index, device)));
        }

        present.sort_by_key(|(index, _)| *index);
        absent.sort_by_key(|device| Reverse(device.role()));
        absent.truncate(MAX_ABSENT);
        let (indexes, devices) = present.into_iter().unzip();
        self.0 = devices;
        self.0.extend(absent);
        indexes
    }
}

#[cfg(test)]
mod tests;
