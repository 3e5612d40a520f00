//! Finds the MAC addresses from which an interface may send challenges. No I/O.
//!
//! A challenge has its SYN's destination as its source. A switch floods some frames for other hosts, and would learn from a reply
//! that those hosts are behind this node's port.

use sluice_datapath::ReplySource;
use sluice_netdev::{Facts, FdbEntry, Nic, vlan_stripping_fix};

use super::interfaces::members;
use super::nic_roles::is_of_pod;
use super::stacking::{loses_vlan_tags, with_upper_devices};

/// A bridge puts untagged frames into this VLAN by default.
const DEFAULT_VLAN: u16 = 1;

/// Returns the node's own addresses on `nic`, and then those of its guests. Only generic XDP keeps a stripped VLAN tag in a reply.
pub fn reply_sources(nic: &Nic, is_native: bool, facts: &Facts, fdb: &[FdbEntry]) -> Vec<ReplySource> {
    if is_native && loses_vlan_tags(nic, facts) {
        return Vec::new();
    }

    let members = members(nic, is_of_pod(nic, &facts.addresses), facts);
    let stack = with_upper_devices(facts, [nic.index].into());
    let stacked_nics = stack.iter().filter_map(|index| facts.nic(*index));
    let node_macs = stacked_nics.chain(members.iter().copied()).filter_map(|device| device.mac);

    let strips_tags = is_native && vlan_stripping_fix(nic, &facts.nics).is_some();
    let is_guest = |entry: &&FdbEntry| {
        if strips_tags && entry.vlan > DEFAULT_VLAN {
            return false;
        }
        match entry.bridge {
            // A guest sits behind another port of a bridge above `nic`.
            Some(bridge) => bridge != nic.index && stack.contains(&bridge) && !stack.contains(&entry.port),
            // The interface itself accepts the address, for a device such as a macvlan.
            None => stack.contains(&entry.port),
        }
    };
    let guest_macs = fdb.iter().filter(is_guest).map(|guest| guest.mac);

    let mut sources = Vec::new();
    for mac in node_macs.chain(guest_macs) {
        sources.push((nic.index, mac));
        sources.extend(members.iter().map(|member| (member.index, mac)));
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interface_replies_for_the_node_and_its_guests_unless_it_would_lose_their_vlan() {
        let nic = |index: u8, controller| Nic {
            index: index.into(),
            mac: Some([index; 6]),
            controller,
            ..Nic::default()
        };
        let mut facts = Facts {
            nics: vec![nic(2, Some(4)), nic(4, None), nic(6, Some(4)), nic(8, None)],
            ..Facts::default()
        };
        let (neighbour, guest, tagged_guest, macvlan) = (10, 12, 14, 16);
        let fdb = [
            (neighbour, 2, Some(4), 0),
            (guest, 6, Some(4), 0),
            (tagged_guest, 6, Some(4), 7),
            (macvlan, 4, None, 0),
        ]
        .map(|(mac, port, bridge, vlan)| FdbEntry { mac: [mac; 6], port, bridge, vlan });
        let macs = |facts: &Facts, position: usize, is_native| -> Vec<u8> {
            reply_sources(&facts.nics[position], is_native, facts, &fdb)
                .iter()
                .map(|(_, mac)| mac[0])
                .collect()
        };
        let all = [2, 4, guest, tagged_guest, macvlan];
        assert_eq!(macs(&facts, 0, true), all);
        assert_eq!(macs(&facts, 1, false), [4, macvlan]);
        facts.nics[0].vlan_stripping = Some(true);
        assert_eq!(macs(&facts, 0, true), [2, 4, guest, macvlan]);
        facts.nics[1].vlan_devices = true;
        assert!(macs(&facts, 0, true).is_empty());
        assert_eq!(macs(&facts, 0, false), all);
    }
}
