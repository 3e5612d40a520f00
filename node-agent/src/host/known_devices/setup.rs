//! The steps of a device's configuration that an early XDP program could make fail.

use serde::{Deserialize, Serialize};
use sluice_netdev::{Facts, Nic};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    mtu: u32,
    /// 0 unless the device is a bond.
    members: usize,
    /// The number of bonds on the node.
    bonds: usize,
}

impl Setup {
    pub fn of(nic: &Nic, facts: &Facts) -> Setup {
        let members = facts.nics.iter().filter(|member| is_bond(nic) && member.controller == Some(nic.index));
        Setup {
            mtu: nic.mtu,
            members: members.count(),
            bonds: facts.nics.iter().filter(|other| is_bond(other)).count(),
        }
    }

    /// Whether the interface has come as far as this remembered setup. An address shows that its setup is over in any case.
    pub fn is_reached_by(self, nic: &Nic, facts: &Facts) -> bool {
        if facts.addresses.iter().any(|local| local.index == nic.index && local.global) {
            return true;
        }
        let now = Setup::of(nic, facts);
        // A bond that runs XDP rejects a member with a program of its own.
        let may_join_new_bond = nic.details.device.is_some() && now.bonds > self.bonds;
        now.mtu >= self.mtu && now.members >= self.members && !may_join_new_bond
    }
}

fn is_bond(nic: &Nic) -> bool {
    matches!(nic.driver.as_deref(), Some("bond" | "team"))
}
