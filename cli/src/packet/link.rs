//! Ethernet, VLAN tags, ARP.

use etherparse::{
    ArpHardwareId, ArpOperation, ArpPacket, EtherType, Ethernet2Header, SingleVlanHeader, VlanId, VlanPcp,
};

use super::inner::Inner;
use super::layer::{Layer, ipv4, mac};

const HOST: [u8; 6] = [2, 0, 0, 0, 0, 2];
const SENDER: [u8; 6] = [2, 0, 0, 0, 0, 1];
const UNKNOWN_MAC: [u8; 6] = [0; 6];
/// The EtherType of an IEEE 802.1Q tag.
const VLAN_TAG_TYPE: u16 = 0x8100;
const ARP_REQUEST: u16 = 1;

pub fn ethernet(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let header = Ethernet2Header {
        source: layer.take("src", mac)?.unwrap_or(SENDER),
        destination: layer.take("dst", mac)?.unwrap_or(HOST),
        ether_type: EtherType(match layer.given_number("type")? {
            Some(number) => number,
            None => inner.ether_type()?,
        }),
    };
    Ok(Inner { bytes: [&header.to_bytes()[..], &inner.bytes].concat(), ..Inner::default() })
}

pub fn vlan(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let id = layer.bit_field("id", 12)?;
    let priority = layer.bit_field("pcp", 3)? as u8;
    let header = SingleVlanHeader {
        pcp: VlanPcp::try_new(priority).expect("at most three bits"),
        drop_eligible_indicator: layer.bit_field("dei", 1)? == 1,
        vlan_id: VlanId::try_new(id).expect("at most twelve bits"),
        ether_type: EtherType(match layer.given_number("type")? {
            Some(number) => number,
            None => inner.ether_type()?,
        }),
    };
    let tpid = layer.number("tpid", VLAN_TAG_TYPE)?;
    Ok(Inner {
        bytes: [&header.to_bytes()[..], &inner.bytes].concat(),
        ether_type: Some(tpid),
        ..Inner::default()
    })
}

pub fn arp(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let source = layer.take("src", ipv4)?.unwrap_or(super::ip::CLIENT4);
    let destination = layer.take("dst", ipv4)?.unwrap_or(super::ip::HOST4);
    let operation = ArpOperation(layer.number("op", ARP_REQUEST)?);
    let packet = ArpPacket::new(
        ArpHardwareId::ETHERNET,
        EtherType::IPV4,
        operation,
        &SENDER,
        &source.octets(),
        &UNKNOWN_MAC,
        &destination.octets(),
    )
    .expect("MAC and IPv4 addresses have valid lengths");
    Ok(Inner {
        bytes: [&packet.to_bytes()[..], &inner.bytes].concat(),
        ether_type: Some(EtherType::ARP.0),
        ..Inner::default()
    })
}
