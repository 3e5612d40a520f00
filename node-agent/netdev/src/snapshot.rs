//! Snapshots of the interface state that the agent reacts to, and the differences between two snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::addresses::AddressSets;
use crate::uplinks::DefaultRoutes;
use crate::{AttachedXdp, NetdevError, Netlink, Nic, NodeAddr};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// By ifindex, without the loopback.
    pub links: BTreeMap<u32, LinkState>,
    pub addresses: BTreeSet<NodeAddr>,
    /// The global addresses that are deprecated, tentative or duplicates.
    pub unpreferred: BTreeSet<NodeAddr>,
    pub default_routes: BTreeSet<u32>,
    /// The next hops of the default routes. A change comes with [`Event::PathsChanged`].
    pub gateways: BTreeSet<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkState {
    pub name: String,
    pub alt_names: Vec<String>,
    pub mac: Option<[u8; 6]>,
    pub mtu: u32,
    /// The index of its bond or bridge.
    pub controller: Option<u32>,
    pub up: bool,
    /// The link is set up, with or without a carrier.
    pub admin_up: bool,
    /// Number of carrier changes.
    pub flaps: u64,
    pub xdp: Option<AttachedXdp>,
    pub driver: Option<String>,
}

impl From<Nic> for LinkState {
    fn from(nic: Nic) -> LinkState {
        let Nic {
            name, alt_names, mac, mtu, controller, up, link_flaps: flaps, xdp, driver, details, ..
        } = nic;
        LinkState {
            name,
            alt_names,
            mac,
            mtu,
            controller,
            up,
            admin_up: details.admin_up,
            flaps,
            xdp,
            driver,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Added {
        index: u32,
        name: String,
    },
    Removed {
        index: u32,
        name: String,
    },
    Renamed {
        index: u32,
        from: String,
        to: String,
    },
    Up {
        index: u32,
        name: String,
    },
    Down {
        index: u32,
        name: String,
    },
    /// The link went down and came back up between two snapshots.
    Flapped {
        index: u32,
        name: String,
    },
    /// The MAC address, the MTU, the bond or bridge, or the alternative names changed. Or a link without a carrier was set up or down.
    Altered {
        index: u32,
        name: String,
    },
    XdpChanged {
        index: u32,
        name: String,
        from: Option<AttachedXdp>,
        to: Option<AttachedXdp>,
    },
    AddressesChanged,
    DefaultRoutesChanged,
    /// Routes or neighbours changed, so next hops may be stale.
    PathsChanged,
}

impl Netlink {
    pub async fn snapshot(&self) -> Result<Snapshot, NetdevError> {
        let DefaultRoutes { uplinks: default_routes, gateways } = self.default_routes().await?;
        let links = self.links().await?.into_iter().filter(|nic| !nic.loopback);
        let state = |nic: Nic| (nic.index, nic.into());
        let AddressSets { all: addresses, unpreferred } = self.address_sets().await?;
        Ok(Snapshot { links: links.map(state).collect(), addresses, unpreferred, default_routes, gateways })
    }
}

impl Snapshot {
    /// Returns the changes since `before`. An interface that was recreated with the same name yields `Removed`
    /// and `Added`.
    pub fn since(&self, before: &Snapshot) -> Vec<Event> {
        let mut events = Vec::new();
        for (&index, link) in &before.links {
            match self.links.get(&index) {
                Some(now) => push_link_events(index, link, now, &mut events),
                None => events.push(Event::Removed { index, name: link.name.clone() }),
            }
        }
        let added = self.links.iter().filter(|(index, _)| !before.links.contains_key(index));
        events.extend(added.map(|(&index, link)| Event::Added { index, name: link.name.clone() }));
        if self.addresses != before.addresses || self.unpreferred != before.unpreferred {
            events.push(Event::AddressesChanged);
        }
        if self.default_routes != before.default_routes {
            events.push(Event::DefaultRoutesChanged);
        }
        events
    }
}

fn push_link_events(index: u32, before: &LinkState, now: &LinkState, events: &mut Vec<Event>) {
    let name = now.name.clone();
    if before.name != now.name {
        events.push(Event::Renamed { index, from: before.name.clone(), to: name.clone() });
    }
    if before.up != now.up {
        let name = name.clone();
        events.push(if now.up { Event::Up { index, name } } else { Event::Down { index, name } });
    } else if now.up && before.flaps != now.flaps {
        events.push(Event::Flapped { index, name: name.clone() });
    }
    let is_toggled_without_carrier = before.admin_up != now.admin_up && before.up == now.up;
    if is_toggled_without_carrier
        || before.mac != now.mac
        || before.mtu != now.mtu
        || before.controller != now.controller
        || before.alt_names != now.alt_names
    {
        events.push(Event::Altered { index, name: name.clone() });
    }
    if before.xdp != now.xdp {
        events.push(Event::XdpChanged { index, name, from: before.xdp, to: now.xdp });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::XdpMode;

    fn one(index: u32, link: LinkState) -> Snapshot {
        Snapshot { links: [(index, link)].into(), ..Snapshot::default() }
    }

    fn eth0() -> LinkState {
        LinkState { name: "eth0".into(), mtu: 1500, up: true, ..LinkState::default() }
    }

    #[test]
    fn equal_snapshots_yield_no_events() {
        assert_eq!(one(2, eth0()).since(&one(2, eth0())), []);
    }

    #[test]
    fn recreated_interface_is_reported_as_removed_and_added() {
        let name = || "eth0".to_string();
        assert_eq!(
            one(3, eth0()).since(&one(2, eth0())),
            [Event::Removed { index: 2, name: name() }, Event::Added { index: 3, name: name() }]
        );
    }

    #[test]
    fn rename_and_link_down_are_both_reported() {
        let now = LinkState { name: "wan".into(), up: false, ..eth0() };
        assert_eq!(
            one(2, now).since(&one(2, eth0())),
            [
                Event::Renamed { index: 2, from: "eth0".into(), to: "wan".into() },
                Event::Down { index: 2, name: "wan".into() }
            ]
        );
    }

    #[test]
    fn link_that_is_set_up_without_a_carrier_is_reported() {
        let [before, now] = [false, true].map(|admin_up| LinkState { up: false, admin_up, ..eth0() });
        assert_eq!(one(2, now).since(&one(2, before)), [Event::Altered { index: 2, name: "eth0".into() }]);
    }

    #[test]
    fn flap_between_two_snapshots_is_reported() {
        let now = LinkState { flaps: 2, ..eth0() };
        let name = "eth0".to_owned();
        assert_eq!(one(2, now).since(&one(2, eth0())), [Event::Flapped { index: 2, name }]);
        let [went, came] = [1, 2].map(|flaps| LinkState { up: flaps == 2, flaps, ..eth0() });
        let name = "eth0".to_owned();
        assert_eq!(one(2, came).since(&one(2, went)), [Event::Up { index: 2, name }]);
    }

    #[test]
    fn detached_program_is_reported() {
        let xdp = Some(AttachedXdp { mode: XdpMode::Native, program_id: 7 });
        let before = one(2, LinkState { xdp, ..eth0() });
        assert_eq!(
            one(2, eth0()).since(&before),
            [Event::XdpChanged { index: 2, name: "eth0".into(), from: xdp, to: None }]
        );
    }
}
