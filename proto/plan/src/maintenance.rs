//! The `maintenance` section: the planned work that concerns a load balancer.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// One load balancer's entry. The default needs no section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// This node is cordoned or not Ready, so it hands its VIPs over.
    pub is_out_of_service: bool,
    /// The backends that are out of service and whose agent has exited, sorted. They may go dark at any moment.
    pub departed: Vec<IpAddr>,
}
