//! Reads which ring slots have recently delivered packets to this node (`ebpf/src/balance/delivery.rs`).

use std::io;
use std::net::Ipv6Addr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use sluice_abi::{DELIVERY_TIME_SHIFT, SlotOfVip};
use sluice_balance::scan::ActiveSlot;

use crate::bpf;

pub struct ActiveSlots(pub(crate) OwnedFd);

impl ActiveSlots {
    pub fn read(&self) -> io::Result<Vec<ActiveSlot>> {
        let now = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
        let slots = bpf::read_all(self.0.as_fd())?.into_iter().map(|(key, value)| {
            let SlotOfVip { vip, service, slot } = bytemuck::pod_read_unaligned(&key);
            let last =
                Duration::from_nanos(bytemuck::pod_read_unaligned::<u64>(&value) << DELIVERY_TIME_SHIFT);
            let (vip, quiet_for) = (Ipv6Addr::from(vip).to_canonical(), now.saturating_sub(last));
            ActiveSlot { vip, protocol: (service >> 16) as u8, port: service as u16, slot, quiet_for }
        });
        Ok(slots.collect())
    }
}
