//! The `advertising` section: the settings of address pools that decide how nodes attract a load balancer's traffic.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// One load balancer's entry. The default needs no section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advertising {
    /// The VIPs whose pool turns ARP and NDP on or off.
    pub layer2: Vec<(IpAddr, bool)>,
    /// The VIPs that this load balancer must not attract, because its Service has no endpoints or the node is handing it over.
    pub withdrawn: Vec<IpAddr>,
}

impl Advertising {
    /// Returns `None` if the node's subnets decide.
    pub fn layer2_of(&self, vip: IpAddr) -> Option<bool> {
        self.layer2.iter().find(|(address, _)| *address == vip).map(|(_, is_on)| *is_on)
    }
}
