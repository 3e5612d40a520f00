//! Packs samples into datagrams.

use std::net::IpAddr;

use crate::sample::{
    CounterSample, DiscardSample, FCS, FlowSample, Header, Output, VERSION, address_type, format,
};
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
/// The values of the fields that are the same in all of Sluice's samples.
const SOURCE_IS_INTERFACE: u32 = 0;
const NO_OUTPUT: u32 = 0;
const SUB_AGENT: u32 = 0;
const ACL_NUMBER: u32 = 0;
const UNKNOWN_DUPLEX: u32 = 0;
const NOT_PROMISCUOUS: u32 = 0;
/// The two status bits of an interface: "administratively up" and "operational".
const STATUS_UP: u32 = 3;

/// Collects samples until [`Encoder::finish`]. Each datagram holds one kind of sample, because some collectors discard a datagram
/// that has a kind that they do not know.
#[derive(Default)]
pub struct Encoder {
    sequence: u32,
    flows: Bodies,
    discards: Bodies,
    counters: Bodies,
}

/// The samples of one datagram.
struct Body {
    count: u32,
    bytes: Vec<u8>,
}

/// The datagrams of one kind of sample.
#[derive(Default)]
struct Bodies(Vec<Body>);

impl Bodies {
    /// Appends a sample to the last datagram, or begins a new datagram if it does not fit.
    fn add(&mut self, format: u32, body: impl FnOnce(&mut Writer)) {
        let mut sample = Writer::default();
        sample.tagged(format, body);
        match self.0.last_mut() {
            Some(Body { count, bytes }) if MAX_PREAMBLE + bytes.len() + sample.0.len() <= MAX_DATAGRAM => {
                *count += 1;
                bytes.extend(sample.0);
            }
            _ => self.0.push(Body { count: 1, bytes: sample.0 }),
        }
    }
}

impl Encoder {
    pub fn flow(&mut self, sample: &FlowSample) {
        let FlowSample { sequence, interface, rate, pool, drops, output, header } = *sample;
        let (kind, value) = output.to_wire();
        self.flows.add(format::FLOW, |out| {
            out.words(&[
                sequence,
                interface & INDEX_MASK,
                rate,
                pool,
                drops,
                interface,
                kind << Output::FORMAT_SHIFT | value,
            ]);
            records(out, &header);
        });
    }

    pub fn discard(&mut self, sample: &DiscardSample) {
        let DiscardSample { sequence, interface, drops, reason, header } = *sample;
        self.discards.add(format::DISCARD, |out| {
            out.words(&[sequence, SOURCE_IS_INTERFACE, interface, drops, interface, NO_OUTPUT, reason]);
            records(out, &header);
        });
    }

    pub fn counters(&mut self, sample: &CounterSample) {
        self.counters.add(format::COUNTERS, |out| {
            let record_count = 2;
            out.words(&[sample.sequence, sample.interface & INDEX_MASK, record_count]);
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
        let datagram = |Body { count, bytes: samples }: Body| {
            self.sequence = self.sequence.wrapping_add(1);
            let mut out = Writer::default();
            out.words(&[VERSION, if agent.is_ipv4() { address_type::IPV4 } else { address_type::IPV6 }]);
            match agent {
                IpAddr::V4(address) => out.0.extend(address.octets()),
                IpAddr::V6(address) => out.0.extend(address.octets()),
            }
            out.words(&[SUB_AGENT, self.sequence, uptime_ms, count]);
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
            out.words(&[ACL_NUMBER]);
            out.opaque(name.as_bytes());
            out.words(&[INGRESS]);
        });
    }
}

fn interface_counters(out: &mut Writer, sample: &CounterSample) {
    out.words(&[sample.interface, ETHERNET_CSMACD]);
    out.hyper(sample.speed);
    out.words(&[UNKNOWN_DUPLEX, if sample.is_up { STATUS_UP } else { 0 }]);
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
    out.words(&[
        sample.out_packets,
        UNKNOWN,
        UNKNOWN,
        sample.out_discards,
        sample.out_errors,
        NOT_PROMISCUOUS,
    ]);
}
