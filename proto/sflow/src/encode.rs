//! Packs samples into datagrams.

use std::net::IpAddr;

use crate::sample::{CounterSample, DiscardSample, FCS, FlowSample, Header, VERSION, address_type, format};
use crate::xdr::Writer;

/// Maximum size of a datagram, so that it needs no fragments.
pub const MAX_DATAGRAM: usize = 1400;
/// The datagram header with an IPv6 agent address.
const MAX_PREAMBLE: usize = 40;
/// The compact sample formats hold an interface index in 24 bits.
const INDEX_MASK: u32 = 0xff_ffff;
/// A counter that the agent does not have.
const UNKNOWN: u32 = u32::MAX;
const ETHERNET_CSMACD: u32 = 6;
const INGRESS: u32 = 1;

/// Collects samples until [`Encoder::finish`]. Each datagram holds one kind of sample, because some collectors discard a datagram
/// that has a kind that they do not know.
#[derive(Default)]
pub struct Encoder {
    sequence: u32,
    flows: Bodies,
    discards: Bodies,
    counters: Bodies,
}

/// The samples of each datagram: their number and their bytes.
#[derive(Default)]
struct Bodies(Vec<(u32, Vec<u8>)>);

impl Bodies {
    fn add(&mut self, format: u32, body: impl FnOnce(&mut Writer)) {
        let mut sample = Writer::default();
        sample.tagged(format, body);
        match self.0.last_mut() {
            Some((count, bytes)) if MAX_PREAMBLE + bytes.len() + sample.0.len() <= MAX_DATAGRAM => {
                *count += 1;
                bytes.extend(sample.0);
            }
            _ => self.0.push((1, sample.0)),
        }
    }
}

impl Encoder {
    pub fn flow(&mut self, sample: &FlowSample) {
        let FlowSample { sequence, interface, rate, pool, drops, output, header } = *sample;
        let (kind, value) = output.to_wire();
        self.flows.add(format::FLOW, |out| {
            out.words(&[sequence, interface & INDEX_MASK, rate, pool, drops, interface, kind << 30 | value]);
            records(out, &header);
        });
    }

    pub fn discard(&mut self, sample: &DiscardSample) {
        let DiscardSample { sequence, interface, drops, reason, header } = *sample;
        self.discards.add(format::DISCARD, |out| {
            out.words(&[sequence, 0, interface, drops, interface, 0, reason]);
            records(out, &header);
        });
    }

    pub fn counters(&mut self, sample: &CounterSample) {
        self.counters.add(format::COUNTERS, |out| {
            out.words(&[sample.sequence, sample.interface & INDEX_MASK, 2]);
            out.tagged(format::INTERFACE_COUNTERS, |out| interface_counters(out, sample));
            out.tagged(format::PORT_NAME, |out| out.opaque(sample.name.as_bytes()));
        });
    }

    pub fn is_empty(&self) -> bool {
        [&self.flows, &self.discards, &self.counters].iter().all(|bodies| bodies.0.is_empty())
    }

    /// Returns the datagrams of all samples since the previous call.
    pub fn finish(&mut self, agent: IpAddr, uptime_ms: u32) -> Vec<Vec<u8>> {
        let bodies =
            [&mut self.flows, &mut self.discards, &mut self.counters].map(|kind| std::mem::take(&mut kind.0));
        let datagram = |(count, samples): (u32, Vec<u8>)| {
            self.sequence = self.sequence.wrapping_add(1);
            let mut out = Writer::default();
            out.words(&[VERSION, if agent.is_ipv4() { address_type::IPV4 } else { address_type::IPV6 }]);
            match agent {
                IpAddr::V4(address) => out.0.extend(address.octets()),
                IpAddr::V6(address) => out.0.extend(address.octets()),
            }
            out.words(&[0, self.sequence, uptime_ms, count]);
            out.0.extend(samples);
            out.0
        };
        bodies.into_iter().flatten().map(datagram).collect()
    }
}

fn records(out: &mut Writer, header: &Header) {
    let record_count = if header.acl.is_some() { 2 } else { 1 };
    out.words(&[record_count]);
    out.tagged(format::RAW_HEADER, |out| {
        out.words(&[header.protocol(), header.frame_length.saturating_add(FCS), FCS]);
        out.opaque(header.bytes);
    });
    if let Some(name) = header.acl {
        out.tagged(format::ACL, |out| {
            out.words(&[0]);
            out.opaque(name.as_bytes());
            out.words(&[INGRESS]);
        });
    }
}

fn interface_counters(out: &mut Writer, sample: &CounterSample) {
    out.words(&[sample.interface, ETHERNET_CSMACD]);
    out.hyper(sample.speed);
    // The duplex mode is unknown. The two status bits are "administratively up" and "operational".
    out.words(&[0, if sample.is_up { 3 } else { 0 }]);
    out.hyper(sample.in_octets);
    out.words(&[
        sample.in_unicast,
        sample.in_multicast,
        UNKNOWN,
        sample.in_discards,
        sample.in_errors,
        UNKNOWN,
    ]);
    out.hyper(sample.out_octets);
    out.words(&[sample.out_packets, UNKNOWN, UNKNOWN, sample.out_discards, sample.out_errors, 0]);
}
