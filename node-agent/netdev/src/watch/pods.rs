//! Applies the notifications about pods' interfaces to a snapshot. A node has hundreds of them, so a dump for each would be costly.

use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{self, DelAddress, DelLink, NewAddress, NewLink};

use crate::addresses::node_address;
use crate::{LinkState, Nic, Snapshot, links};

/// Returns the interface's index, names, driver and controller, or `None` if the notification needs a dump.
pub fn apply(now: &mut Snapshot, message: &RouteNetlinkMessage) -> Option<Nic> {
    match message {
        // A bridge describes its ports in notifications of its own.
        NewLink(link) | DelLink(link) if link.header.interface_family == AddressFamily::Bridge => {
            known(now, link.header.index)
        }
        NewLink(link) | DelLink(link) => {
            let nic = Some(links::nic(link.clone())).filter(|nic| is_of_pod(now, nic))?;
            if matches!(message, NewLink(_)) {
                now.links.insert(nic.index, nic.clone().into());
            } else {
                now.links.remove(&nic.index);
                now.addresses.retain(|own| own.index != nic.index);
            }
            Some(nic)
        }
        NewAddress(address) | DelAddress(address) => {
            let own = node_address(address).filter(|own| !own.global)?;
            let nic = known(now, own.index)?;
            if matches!(message, NewAddress(_)) {
                now.addresses.insert(own)
            } else {
                now.addresses.remove(&own)
            };
            Some(nic)
        }
        _ => None,
    }
}

fn known(now: &Snapshot, index: u32) -> Option<Nic> {
    let LinkState { name, alt_names, driver, controller, .. } = now.links.get(&index)?.clone();
    Some(Nic { index, name, alt_names, driver, controller, ..Nic::default() })
        .filter(|nic| is_of_pod(now, nic))
}

/// A change of such an interface cannot remove a default route.
fn is_of_pod(now: &Snapshot, nic: &Nic) -> bool {
    matches!(nic.driver.as_deref(), Some("veth" | "netkit"))
        && !now.default_routes.contains(&nic.index)
        && !now.addresses.iter().any(|own| own.index == nic.index && own.global)
}
