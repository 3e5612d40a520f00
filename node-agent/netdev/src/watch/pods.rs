//! Applies the notifications about pods' interfaces to a snapshot. A node has hundreds of them, so a dump for each would be costly.

use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{self, DelAddress, DelLink, NewAddress, NewLink};

use crate::addresses::node_address;
use crate::{LinkState, Nic, Snapshot, links};

/// Applies a notification about a pod's interface to the snapshot.
///
/// Returns the interface's index, names, driver and controller, or `None` if the notification needs a dump.
pub fn apply(snapshot: &mut Snapshot, message: &RouteNetlinkMessage) -> Option<Nic> {
    match message {
        // A bridge describes its ports in notifications of its own.
        NewLink(link) | DelLink(link) if link.header.interface_family == AddressFamily::Bridge => {
            known_pod(snapshot, link.header.index)
        }
        NewLink(link) | DelLink(link) => {
            let nic = links::nic(link.clone());
            if !is_of_pod(snapshot, &nic) {
                return None;
            }
            if matches!(message, NewLink(_)) {
                snapshot.links.insert(nic.index, nic.clone().into());
            } else {
                snapshot.links.remove(&nic.index);
                snapshot.addresses.retain(|local| local.index != nic.index);
            }
            Some(nic)
        }
        NewAddress(address) | DelAddress(address) => {
            let local = node_address(address)?;
            if local.global {
                return None;
            }
            let nic = known_pod(snapshot, local.index)?;
            if matches!(message, NewAddress(_)) {
                snapshot.addresses.insert(local);
            } else {
                snapshot.addresses.remove(&local);
            }
            Some(nic)
        }
        _ => None,
    }
}

fn known_pod(snapshot: &Snapshot, index: u32) -> Option<Nic> {
    let LinkState { name, alt_names, driver, controller, .. } = snapshot.links.get(&index)?.clone();
    let nic = Nic { index, name, alt_names, driver, controller, ..Nic::default() };
    if is_of_pod(snapshot, &nic) { Some(nic) } else { None }
}

/// Whether the interface looks like a pod's. A change of such an interface cannot remove a default route.
fn is_of_pod(snapshot: &Snapshot, nic: &Nic) -> bool {
    matches!(nic.driver.as_deref(), Some("veth" | "netkit"))
        && !snapshot.default_routes.contains(&nic.index)
        && !snapshot.addresses.iter().any(|local| local.index == nic.index && local.global)
}
