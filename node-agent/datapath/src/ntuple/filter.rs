//! Encodes a steering rule as the kernel's `struct ethtool_rx_flow_spec`.

use std::net::IpAddr;

use bytemuck::{Pod, Zeroable};
use ipnet::IpNet;
use sluice_plan::QueueRule;
use sluice_plan::protocol::{SCTP, TCP, UDP};

/// The IP protocol with its flow types for IPv4 and IPv6, such as `TCP_V4_FLOW` and `TCP_V6_FLOW`.
const FLOW_TYPES: [(u8, u32, u32); 3] = [(TCP, 1, 5), (UDP, 2, 6), (SCTP, 3, 7)];
/// `FLOW_EXT` and `FLOW_MAC_EXT`. Some drivers report these flags even if no extended field has a mask.
const EXTENSION_FLAGS: u32 = 0xc000_0000;

/// An ntuple filter. A set bit in a mask means that the NIC compares that bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Filter {
    pub flow_type: u32,
    /// The source address, destination address, source port and destination port, in network byte order and without gaps.
    values: [u8; 52],
    extended_values: [u8; 20],
    masks: [u8; 52],
    extended_masks: [u8; 20],
    padding: u32,
    /// The queue. Larger values than `u32::MAX` select a virtual function or drop the packet.
    pub ring_cookie: u64,
    pub location: u32,
    end_padding: u32,
}

impl Filter {
    /// Returns the filter with location 0, or the reason why the rule has no encoding.
    pub fn encode(rule: &QueueRule) -> Result<Filter, &'static str> {
        let (_, ipv4, ipv6) = FLOW_TYPES
            .into_iter()
            .find(|(protocol, ..)| *protocol == rule.protocol)
            .ok_or("the protocol is not TCP, UDP or SCTP")?;
        let (flow_type, width) = if rule.is_ipv6 { (ipv6, 16) } else { (ipv4, 4) };
        let mut filter = Filter { flow_type, ring_cookie: rule.queue.into(), ..Filter::zeroed() };
        for (offset, prefix) in [(0, rule.source), (width, rule.destination)] {
            let Some((address, length)) = prefix else { continue };
            if address.is_ipv6() != rule.is_ipv6 {
                return Err("an address belongs to the other IP family");
            }
            let prefix = IpNet::new(address, length).map_err(|_| "a prefix is longer than its address")?;
            filter.set_field(offset, &octets(prefix.network()), &octets(prefix.netmask()));
        }
        for (offset, port) in [(2 * width, rule.source_port), (2 * width + 2, rule.destination_port)] {
            if let Some(port) = port {
                filter.set_field(offset, &port.to_be_bytes(), &[0xff; 2]);
            }
        }
        Ok(filter)
    }

    /// Converts a filter that a driver reported into the form of [`Filter::encode`]. Returns `None` for a kind of filter that
    /// Sluice never writes.
    pub fn normalized(&self) -> Option<Filter> {
        let flow_type = self.flow_type & !EXTENSION_FLAGS;
        let is_known = FLOW_TYPES.iter().any(|&(_, ipv4, ipv6)| flow_type == ipv4 || flow_type == ipv6);
        let is_extended = flow_type != self.flow_type && self.extended_masks != [0; 20];
        let selects_queue = u32::try_from(self.ring_cookie).is_ok();
        if !is_known || is_extended || !selects_queue {
            return None;
        }
        Some(Filter {
            flow_type,
            values: self.masked_values(),
            masks: self.masks,
            ring_cookie: self.ring_cookie,
            ..Filter::zeroed()
        })
    }

    /// Restores the masks of a filter that i40e reported.
    ///
    /// That driver compares each field wholly or not at all. In both IP families, it reports the address masks at the offsets of
    /// IPv6 and the port masks at those of IPv4. The source's mask then covers the ports' masks, so with a source address only
    /// the values show which ports are compared, and port 0 counts as any port.
    pub fn with_i40e_masks_restored(&self) -> Filter {
        // The offsets at which the driver reports the masks.
        const REPORTED_SOURCE: usize = 0;
        const REPORTED_PORTS: usize = 8;
        const REPORTED_DESTINATION: usize = 16;

        let width = self.address_width();
        let is_reported = |offset: usize| self.masks[offset] != 0;
        let has_port = |offset: usize| {
            if is_reported(REPORTED_SOURCE) {
                self.values[2 * width + offset..][..2] != [0; 2]
            } else {
                is_reported(REPORTED_PORTS + offset)
            }
        };
        let mut masks = [0; 52];
        for (offset, length, is_compared) in [
            (0, width, is_reported(REPORTED_SOURCE)),
            (width, width, is_reported(REPORTED_DESTINATION)),
            (2 * width, 2, has_port(0)),
            (2 * width + 2, 2, has_port(2)),
        ] {
            masks[offset..][..length].fill(if is_compared { 0xff } else { 0 });
        }
        Filter { masks, ..*self }
    }

    /// Returns whether both filters select the same packets, whatever they do with them.
    pub fn has_same_match(&self, other: &Filter) -> bool {
        let selection = |filter: &Filter| Filter { ring_cookie: 0, ..*filter }.normalized();
        let Some(own_selection) = selection(self) else { return false };
        selection(other) == Some(own_selection)
    }

    /// Returns whether the filter compares only a part of an address.
    pub fn has_partial_mask(&self) -> bool {
        let mut addresses = self.masks.chunks(self.address_width()).take(2);
        addresses.any(|mask| mask.iter().any(|byte| *byte != 0) && mask.iter().any(|byte| *byte != 0xff))
    }

    pub fn at(self, location: u32) -> Filter {
        Filter { location, ..self }
    }

    fn address_width(&self) -> usize {
        let is_ipv6 = FLOW_TYPES.iter().any(|&(.., ipv6)| ipv6 == self.flow_type & !EXTENSION_FLAGS);
        if is_ipv6 { 16 } else { 4 }
    }

    fn masked_values(&self) -> [u8; 52] {
        std::array::from_fn(|index| self.values[index] & self.masks[index])
    }

    fn set_field(&mut self, offset: usize, value: &[u8], mask: &[u8]) {
        self.values[offset..][..value.len()].copy_from_slice(value);
        self.masks[offset..][..mask.len()].copy_from_slice(mask);
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
