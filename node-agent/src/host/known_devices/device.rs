//! The memory of one device, and the evidence that confirms or ends it. No I/O.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use sluice_datapath::{LocalInterface, selects};
use sluice_netdev::{Facts, Nic};
use sluice_plan::{Interfaces, NodePlan};

use super::identity::Identity;
use super::setup::Setup;
use crate::host::nic_roles::is_of_pod;

/// A device keeps its remembered role for this long while the facts speak against it. DHCP usually answers much sooner.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// RFC 6598.
const SHARED_ADDRESSES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10);

/// The node as the kernel shows it, without any memory.
pub struct Observation<'a> {
    pub facts: &'a Facts,
    pub outward: BTreeSet<u32>,
    pub plan: &'a NodePlan,
    pub now: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Only a name or a pattern selects the device.
    Other,
    Outward,
    Uplink,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    identity: Identity,
    /// The earlier names by which a policy still selects it.
    former_names: BTreeSet<String>,
    role: Role,
    setup: Setup,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum State {
    /// The interface with this index has had the role.
    Confirmed { index: u32 },
    /// The device has not had its role since the boot, or since it was removed.
    Expected {
        #[serde(skip)]
        doubted_since: Option<Instant>,
        /// The index of the interface that was last taken for the device. It finds a software device after a rename.
        #[serde(skip)]
        candidate: Option<u32>,
    },
}

impl Observation<'_> {
    /// Returns `None` for a pod's interface, and for a device that is not in use. udev may still rename that.
    fn role_of(&self, nic: &Nic) -> Option<Role> {
        if nic.default_route {
            Some(Role::Uplink)
        } else if self.outward.contains(&nic.index) {
            Some(Role::Outward)
        } else if nic.details.admin_up && !is_of_pod(nic, &self.facts.addresses) {
            Some(Role::Other)
        } else {
            None
        }
    }
}

impl Device {
    /// Returns `None` if the interface is not worth remembering.
    pub fn of(nic: &Nic, observation: &Observation<'_>) -> Option<Device> {
        Some(Device {
            identity: Identity::of(nic),
            former_names: BTreeSet::new(),
            role: observation.role_of(nic)?,
            setup: Setup::of(nic, observation.facts),
            state: State::Confirmed { index: nic.index },
        })
    }

    pub fn role(&self) -> Role {
        self.role
    }

    pub fn is_expected(&self) -> bool {
        matches!(self.state, State::Expected { .. })
    }

    pub fn expect_again(&mut self) {
        self.state = State::Expected { doubted_since: None, candidate: None };
    }

    /// Withdraws the confirmation if the interface is gone, or if it has joined a bond or bridge that is now the uplink.
    pub fn check_index(&mut self, facts: &Facts) {
        let State::Confirmed { index } = self.state else { return };
        let is_replaced = |nic: &Nic| {
            let has_routed_controller = controller(nic, facts).is_some_and(|upper| upper.default_route);
            self.role == Role::Uplink && !nic.default_route && has_routed_controller
        };
        if facts.nic(index).is_none_or(|nic| !self.identity.may_be(nic) || is_replaced(nic)) {
            self.expect_again();
        }
    }

    pub fn position_in(&self, nics: &[&Nic]) -> Option<usize> {
        match self.state {
            State::Confirmed { index } => nics.iter().position(|nic| nic.index == index),
            State::Expected { candidate, .. } => {
                let is_renamed = |nic: &&Nic| Some(nic.index) == candidate && self.identity.may_be(nic);
                self.identity.position_in(nics).or_else(|| nics.iter().position(is_renamed))
            }
        }
    }

    /// Returns the memory after this observation of its interface, or `None` if the device is forgotten.
    pub fn after(mut self, nic: &Nic, observation: &Observation<'_>) -> Option<Device> {
        let former_names = self.selected_names(nic, observation.plan);
        if observation.role_of(nic).is_some_and(|role| role >= self.role) {
            return Some(Device { former_names, ..Device::of(nic, observation)? });
        }

        match self.state {
            // A flood or a link failure removes a route only temporarily, and a shutdown removes it before the agent stops.
            State::Confirmed { .. } => {
                self.identity.name.clone_from(&nic.name);
                self.former_names = former_names;
            }
            State::Expected { .. } if !self.is_doubtful(nic, observation.facts) => {
                self.state = State::Expected { doubted_since: None, candidate: Some(nic.index) };
            }
            State::Expected { doubted_since, .. } => {
                let since = doubted_since.unwrap_or(observation.now);
                if observation.now - since >= GRACE_PERIOD {
                    return Some(Device { former_names, ..Device::of(nic, observation)? });
                }
                self.state = State::Expected { doubted_since: Some(since), candidate: Some(nic.index) };
            }
        }
        Some(self)
    }

    /// Returns the role that the interface has because of the memory, whatever the kernel shows.
    pub fn remembered_role(&self, nic: &Nic, facts: &Facts) -> Role {
        let holds = match self.state {
            // An outward interface that is set down carries no traffic, and may be about to join a bond.
            State::Confirmed { .. } => self.role == Role::Uplink,
            State::Expected { .. } => {
                controller(nic, facts).is_none() && self.setup.is_reached_by(nic, facts)
            }
        };
        if holds { self.role } else { Role::Other }
    }

    /// Returns the other names under which policies select the interface.
    ///
    /// An entry of `names` stands for one device, so it moves to another device that takes the name. A pattern covers both.
    pub fn former_names(&self, nic: &Nic, facts: &Facts, plan: &NodePlan) -> Vec<String> {
        let is_free = |name: &str| facts.nics.iter().all(|other| other.name != name);
        let fits_pattern = |name: &str| {
            let patterns = selectors(plan).flat_map(|selector| selector.patterns.clone()).collect();
            selects_name(&Interfaces { patterns, ..Interfaces::default() }, name)
        };
        let names = self.selected_names(nic, plan).into_iter();
        names.filter(|name| is_free(name) || fits_pattern(name)).collect()
    }

    /// Returns the remembered names that the interface no longer has and that a policy selects.
    fn selected_names(&self, nic: &Nic, plan: &NodePlan) -> BTreeSet<String> {
        let names = self.former_names.iter().chain([&self.identity.name]).filter(|name| **name != nic.name);
        names.filter(|name| selectors(plan).any(|selector| selects_name(selector, name))).cloned().collect()
    }

    /// Whether the facts speak against the remembered role.
    ///
    /// A VPN's default route does not, because the VPN needs an uplink. Strangers reach a public address whatever the routes are.
    fn is_doubtful(&self, nic: &Nic, facts: &Facts) -> bool {
        if self.role != Role::Uplink {
            return true;
        }
        let is_tunnel = |other: &Nic| other.without_ethernet || other.driver.as_deref() == Some("tun");
        let has_successor = facts.nics.iter().any(|other| other.default_route && !is_tunnel(other));
        let mut addresses = facts.addresses.iter().filter(|local| local.index == nic.index && local.global);
        has_successor && !addresses.any(|local| is_public(local.address))
    }
}

/// Returns the bond or bridge that the interface is a port of.
fn controller<'a>(nic: &Nic, facts: &'a Facts) -> Option<&'a Nic> {
    facts.nic(nic.controller?).filter(|upper| upper.driver.as_deref() != Some("vrf"))
}

fn selectors(plan: &NodePlan) -> impl Iterator<Item = &Interfaces> {
    let filters = plan.filters.parts.iter().map(|part| &part.interfaces);
    filters.chain(plan.balancers.parts.iter().map(|part| &part.interfaces))
}

fn selects_name(selector: &Interfaces, name: &str) -> bool {
    selects(selector, &LocalInterface { name: name.to_owned(), ..LocalInterface::default() })
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            !address.is_private() && !address.is_link_local() && !SHARED_ADDRESSES.contains(&address)
        }
        IpAddr::V6(address) => !address.is_unique_local(),
    }
}
