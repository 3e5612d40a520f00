//! Recognises a device under another index.

use serde::{Deserialize, Serialize};
use sluice_netdev::Nic;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    driver: Option<String>,
    pub name: String,
    mac: Option<[u8; 6]>,
    /// `None` for a software device.
    bus_address: Option<String>,
}

impl Identity {
    pub fn of(nic: &Nic) -> Identity {
        Identity {
            driver: nic.driver.clone(),
            name: nic.name.clone(),
            mac: nic.mac,
            bus_address: bus_address(nic).map(str::to_owned),
        }
    }

    /// Whether the interface agrees in the properties that cannot change while a device exists.
    pub fn may_be(&self, nic: &Nic) -> bool {
        nic.driver == self.driver && bus_address(nic) == self.bus_address.as_deref()
    }

    /// Finds a software device by its name, because its MAC address is random or borrowed.
    ///
    /// Finds a NIC by its MAC address, or else by its slot, as on a cloned disk. Its name depends on how far udev has got.
    pub fn position_in(&self, nics: &[&Nic]) -> Option<usize> {
        if self.bus_address.is_none() {
            return nics.iter().position(|nic| self.may_be(nic) && nic.name == self.name);
        }
        let has_mac = |nic: &&Nic| nic.driver == self.driver && nic.mac.is_some() && nic.mac == self.mac;
        nics.iter().position(has_mac).or_else(|| nics.iter().position(|nic| self.may_be(nic)))
    }
}

fn bus_address(nic: &Nic) -> Option<&str> {
    nic.details.device.as_ref().map(|device| device.address.as_str())
}
