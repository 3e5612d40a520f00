//! Encodes the HTB structures of `linux/pkt_sched.h`, which netlink-packet-route lacks.

use netlink_packet_core::DefaultNla;
use netlink_packet_route::tc::{TcAttribute, TcOption};

use crate::reply::Value;

const TCA_HTB_PARMS: u16 = 1;
const TCA_HTB_INIT: u16 = 2;
const TCA_HTB_DIRECT_QLEN: u16 = 5;
const TCA_HTB_RATE64: u16 = 6;
const TCA_HTB_CEIL64: u16 = 7;
const VERSION: u32 = 3;
const LINKLAYER_ETHERNET: u8 = 1;
/// Offsets in `struct tc_htb_opt`.
const RATE_OFFSET: usize = 8;
const CEILING_OFFSET: usize = 20;

/// The queue of unshaped packets. The default is the interface's `txqueuelen`, which can be as low as 2 packets. This
/// is the limit of fq_codel, the usual default qdisc.
const DIRECT_QUEUE_PACKETS: u32 = 10_240;
/// A class saves up tokens for 20 ms, so a late timer does not cost throughput. The unit is 64 ns. The burst need not
/// hold a GSO packet: HTB sends while the tokens are not negative, and then repays the debt.
const BURST_TICKS: u32 = 20_000_000 / 64;
/// The bytes that a class sends before the next class gets its turn: one GSO packet.
const QUANTUM_BYTES: u32 = 65_536;

/// Returns the attributes of a root qdisc without a default class, which sends unclassified packets directly.
pub(super) fn root() -> Vec<TcAttribute> {
    let rate_to_quantum = 10;
    let default_class = 0;
    let global = [VERSION, rate_to_quantum, default_class, 0, 0].map(u32::to_ne_bytes).concat();
    attributes([(TCA_HTB_INIT, global), (TCA_HTB_DIRECT_QLEN, DIRECT_QUEUE_PACKETS.to_ne_bytes().to_vec())])
}

/// The rates of a class in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Class {
    rate: u64,
    ceiling: u64,
}

impl Class {
    pub(super) fn new(bytes_per_second: u64) -> Class {
        Class { rate: bytes_per_second, ceiling: bytes_per_second }
    }

    pub(super) fn parse(options: Value<'_>) -> Option<Class> {
        let read = |attribute_64_bit, offset_32_bit| match options.get(attribute_64_bit) {
            Some(value) => value.u64_at(0),
            None => options.get(TCA_HTB_PARMS)?.u32_at(offset_32_bit).map(u64::from),
        };
        Some(Class {
            rate: read(TCA_HTB_RATE64, RATE_OFFSET)?,
            ceiling: read(TCA_HTB_CEIL64, CEILING_OFFSET)?,
        })
    }

    pub(super) fn attributes(self) -> Vec<TcAttribute> {
        let level = 0;
        let priority = 0;
        let rest = [BURST_TICKS, BURST_TICKS, QUANTUM_BYTES, level, priority].map(u32::to_ne_bytes).concat();
        attributes([
            (TCA_HTB_PARMS, [rate_spec(self.rate), rate_spec(self.ceiling), rest].concat()),
            (TCA_HTB_RATE64, self.rate.to_ne_bytes().to_vec()),
            (TCA_HTB_CEIL64, self.ceiling.to_ne_bytes().to_vec()),
        ])
    }
}

/// Encodes `struct tc_ratespec` without per-packet overhead. The kernel uses the larger of this rate and the 64-bit one.
fn rate_spec(bytes_per_second: u64) -> Vec<u8> {
    let rate = u32::try_from(bytes_per_second).unwrap_or(u32::MAX);
    [&[0, LINKLAYER_ETHERNET, 0, 0, 0, 0, 0, 0][..], &rate.to_ne_bytes()].concat()
}

fn attributes<const N: usize>(options: [(u16, Vec<u8>); N]) -> Vec<TcAttribute> {
    let options = options.map(|(kind, value)| TcOption::Other(DefaultNla::new(kind, value)));
    vec![TcAttribute::Kind("htb".to_owned()), TcAttribute::Options(options.to_vec())]
}
