//! Lists interfaces with `RTM_GETLINK`.

use std::collections::HashSet;

use futures::TryStreamExt;
use netlink_packet_route::link::{
    InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkLayerType, LinkMessage, LinkXdp, Prop, Stats64,
    XdpAttached,
};

use crate::sriov::link_target;
use crate::{AttachedXdp, BusDevice, NetdevError, Netlink, Nic, Traffic, XdpMode};

const MACVLAN_KINDS: [InfoKind; 4] =
    [InfoKind::MacVlan, InfoKind::MacVtap, InfoKind::IpVlan, InfoKind::IpVtap];
const LINKS_WITHOUT_IP: [LinkLayerType; 6] = [
    LinkLayerType::Can,
    LinkLayerType::Ieee80211Radiotap,
    LinkLayerType::Ieee802154,
    LinkLayerType::Mctp,
    LinkLayerType::Netlink,
    LinkLayerType::Phonet,
];

impl Netlink {
    /// Returns all interfaces, with only the fields that rtnetlink provides.
    pub(crate) async fn links(&self) -> Result<Vec<Nic>, NetdevError> {
        let messages: Vec<LinkMessage> = self.route.link().get().execute().try_collect().await?;
        let tagged: HashSet<u32> = messages.iter().filter_map(vlan_parent).collect();
        let mut nics: Vec<Nic> = messages.into_iter().map(nic).collect();
        for nic in &mut nics {
            nic.vlan_devices = tagged.contains(&nic.index);
        }
        nics.sort_by_key(|nic| nic.index);
        Ok(nics)
    }
}

pub(crate) fn nic(message: LinkMessage) -> Nic {
    let mut nic = Nic {
        index: message.header.index,
        up: message.header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp),
        vlan_parent: vlan_parent(&message),
        macvlan_parent: parent_of_kind(&message, &MACVLAN_KINDS),
        loopback: message.header.flags.contains(LinkFlags::Loopback),
        promiscuous: message.header.flags.contains(LinkFlags::Promisc),
        without_ethernet: message.header.link_layer_type != LinkLayerType::Ether,
        without_ip: LINKS_WITHOUT_IP.contains(&message.header.link_layer_type),
        ..Nic::default()
    };
    nic.details.admin_up = message.header.flags.contains(LinkFlags::Up);

    let mut parent = None;
    let mut bus = None;
    let mut kind = None;
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => nic.name = name,
            LinkAttribute::PropList(list) => nic.alt_names = list.into_iter().filter_map(alt_name).collect(),
            LinkAttribute::Address(bytes) => nic.mac = bytes.try_into().ok(),
            LinkAttribute::Mtu(mtu) => nic.mtu = mtu,
            LinkAttribute::Controller(index) => nic.controller = Some(index),
            LinkAttribute::NumRxQueues(queues) => nic.rx_queues = queues,
            LinkAttribute::NumTxQueues(queues) => nic.tx_queues = queues,
            LinkAttribute::CarrierChanges(changes) => nic.link_flaps = changes.into(),
            LinkAttribute::CarrierDownCount(losses) => nic.details.totals.carrier_losses = losses,
            LinkAttribute::Stats64(stats) => set_counters(&mut nic, &stats),
            LinkAttribute::Xdp(xdp) => nic.xdp = attached(&xdp),
            LinkAttribute::ParentDevName(name) => parent = Some(name),
            LinkAttribute::ParentDevBusName(name) => bus = Some(name),
            LinkAttribute::LinkInfo(infos) => kind = info_kind(&infos).map(ToString::to_string),
            _ => {}
        }
    }
    nic.details.device = bus.zip(parent).map(|(bus, address)| BusDevice { bus, address });
    nic.driver = nic.details.device.as_ref().and_then(bound_driver).or(kind);
    nic
}

fn alt_name(property: Prop) -> Option<String> {
    match property {
        Prop::AltIfName(name) => Some(name),
        _ => None,
    }
}

fn set_counters(nic: &mut Nic, stats: &Stats64) {
    nic.rx_dropped = stats.rx_dropped + stats.rx_missed_errors;
    nic.rx_errors = stats.rx_errors;
    nic.rx_fcs_errors = stats.rx_crc_errors;
    let totals = &mut nic.details.totals;
    totals.rx_crc = stats.rx_crc_errors;
    totals.rx_errors = stats.rx_errors;
    totals.tx_errors = stats.tx_errors;
    // Drivers count a full ring in either counter, and some in both.
    totals.rx_missed = stats.rx_missed_errors.max(stats.rx_fifo_errors);

    nic.traffic = Traffic {
        rx_packets: stats.rx_packets,
        rx_bytes: stats.rx_bytes,
        rx_multicast: stats.multicast,
        tx_packets: stats.tx_packets,
        tx_bytes: stats.tx_bytes,
        tx_dropped: stats.tx_dropped,
        tx_errors: stats.tx_errors,
    };
}

/// Returns the attached XDP program and its mode.
pub(crate) fn attached(attributes: &[LinkXdp]) -> Option<AttachedXdp> {
    let mode = attributes.iter().find_map(|attribute| match attribute {
        LinkXdp::Attached(XdpAttached::Driver) => Some(XdpMode::Native),
        LinkXdp::Attached(XdpAttached::SocketBuffer) => Some(XdpMode::Generic),
        LinkXdp::Attached(XdpAttached::Hardware) => Some(XdpMode::Offload),
        // With programs in several modes, report the native one, which runs before a generic one.
        LinkXdp::Attached(XdpAttached::Multiple) => Some(XdpMode::Native),
        _ => None,
    })?;
    let program_id = attributes.iter().find_map(|attribute| match attribute {
        LinkXdp::ProgId(id) | LinkXdp::DrvProgId(id) => Some(*id),
        LinkXdp::SkbProgId(id) if mode == XdpMode::Generic => Some(*id),
        LinkXdp::HwProgId(id) if mode == XdpMode::Offload => Some(*id),
        _ => None,
    })?;
    Some(AttachedXdp { mode, program_id })
}

fn info_kind(infos: &[LinkInfo]) -> Option<&InfoKind> {
    infos.iter().find_map(|info| match info {
        LinkInfo::Kind(kind) => Some(kind),
        _ => None,
    })
}

fn vlan_parent(message: &LinkMessage) -> Option<u32> {
    parent_of_kind(message, &[InfoKind::Vlan])
}

/// Returns `None` unless the link is of one of these kinds, and its parent is in this network namespace.
fn parent_of_kind(message: &LinkMessage, kinds: &[InfoKind]) -> Option<u32> {
    let has_kind = |attribute: &LinkAttribute| match attribute {
        LinkAttribute::LinkInfo(infos) => info_kind(infos).is_some_and(|kind| kinds.contains(kind)),
        _ => false,
    };
    if !message.attributes.iter().any(has_kind) || has_parent_in_other_namespace(message) {
        return None;
    }
    message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Link(index) => Some(*index),
        _ => None,
    })
}

pub(crate) fn has_parent_in_other_namespace(message: &LinkMessage) -> bool {
    message.attributes.iter().any(|attribute| matches!(attribute, LinkAttribute::LinkNetNsId(_)))
}

fn bound_driver(device: &BusDevice) -> Option<String> {
    link_target(&device.directory().join("driver"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnels_and_ppp_links_have_no_ethernet_header() {
        for (link_layer_type, expected) in
            [(LinkLayerType::Ether, false), (LinkLayerType::None, true), (LinkLayerType::Ppp, true)]
        {
            let mut message = LinkMessage::default();
            message.header.link_layer_type = link_layer_type;
            assert_eq!(nic(message).without_ethernet, expected, "{link_layer_type:?}");
        }
    }
}
