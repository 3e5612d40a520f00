//! Writes the rates that clients keep in an overload. `ebpf/abi/src/limiter.rs` describes the table.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;

use sluice_abi::ArmedRule;
use sluice_abi::limiter::{ALLOWANCE_WAYS, ALLOWANCES, Allowance, ROW_WORDS};

use super::{KernelRule, halves, widened};
use crate::bpf;
use crate::proofs::{address_hash, mix};

/// The rate that one source keeps at one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientRate {
    service: SocketAddr,
    source: IpAddr,
    interval_ns: u32,
}

impl ClientRate {
    /// `source` is an IPv4 address, or any address of an IPv6 /64.
    pub fn new(service: SocketAddr, source: IpAddr, per_second: f64) -> ClientRate {
        ClientRate { service, source, interval_ns: (1e9 / per_second) as u32 }
    }
}

/// Replaces the allowances with those of the rules. It leaves out a client whose group of words is full.
pub fn write(usage: BorrowedFd<'_>, rules: &[KernelRule], multipliers: [u64; 4]) -> io::Result<()> {
    let mut wanted = vec![0u64; ROW_WORDS as usize];
    for KernelRule { rule, client_rates, .. } in rules {
        for client in client_rates {
            let hash = source_hash(client, rule, multipliers);
            let first = (Allowance::first_index(hash) - ALLOWANCES) as usize;
            if let Some(free) = wanted[first..][..ALLOWANCE_WAYS as usize].iter_mut().find(|word| **word == 0)
            {
                *free = Allowance::new(hash, client.interval_ns).0;
            }
        }
    }

    let bytes = bpf::array_range(usage, ALLOWANCES, ROW_WORDS)?;
    let present = Vec::from_iter(bytes.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word)));
    if present == wanted {
        return Ok(());
    }
    let changes = (ALLOWANCES..).zip(wanted).zip(present).filter(|((_, wanted), present)| wanted != present);
    let (indexes, words): (Vec<u32>, Vec<u64>) = changes.map(|(change, _)| change).unzip();
    bpf::update_batch(
        usage,
        bytemuck::cast_slice(&indexes),
        bytemuck::cast_slice(&words),
        indexes.len() as u32,
    )
}

/// Repeats `source_hash` and `service_hash` of `ebpf/src/standby/capacity.rs`.
fn source_hash(client: &ClientRate, rule: &ArmedRule, multipliers: [u64; 4]) -> u64 {
    let (destination, _) = widened(client.service.ip().into());
    let [high, low] = halves(destination);
    let service = mix(mix(high, rule.signature >> 32), low).wrapping_add(client.service.port().into());

    let (source, _) = widened(client.source.into());
    let prefix = if client.source.is_ipv6() { source >> 64 << 64 } else { source };
    mix(address_hash(prefix, multipliers), service)
}
