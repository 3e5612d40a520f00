//! Reads captured packets from the kernel's ring and attributes each to the rule or stage that decided it.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::os::fd::BorrowedFd;
use std::time::UNIX_EPOCH;

use aya::maps::{Map, MapData, RingBuf};
use bytes::{Bytes, BytesMut};
use sluice_abi::{CAPTURE_RING, CapturedHeader, Stage, capture_hook};
use sluice_plan::Hook;

use crate::error::Result;
use crate::slots::{SlotKey, SlotTable};
use crate::tap::drops::{boot_time, interface_name};
use crate::test_run::XdpAction;

/// Bytes of each batch that is set aside, and of each allocation for packets.
const BATCH_BYTES: usize = 64 << 10;
/// This many batches hold a full ring.
const MAX_BATCHES: usize = CAPTURE_RING as usize / BATCH_BYTES;
/// The estimated size of an encoded origin in a batch.
const ORIGIN_BYTES: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturedPackets {
    pub origins: Vec<PacketOrigin>,
    pub packets: Vec<CapturedPacket>,
}

/// The interface and hook at which packets were captured, with their verdict and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PacketOrigin {
    pub interface: String,
    pub hook: Hook,
    pub verdict: XdpAction,
    pub stage: Stage,
    /// The rule, default action, VIP or backend that counted the packets.
    pub owner: Option<SlotKey>,
    /// The first rule in Audit mode that would have dropped them.
    pub audited: Option<SlotKey>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedPacket {
    /// An index into [`CapturedPackets::origins`].
    pub origin: usize,
    pub unix_nanos: i64,
    /// Frame length.
    pub length: u32,
    /// Consecutive packets share one allocation.
    pub bytes: Bytes,
}

pub(super) struct Reader {
    ring: RingBuf<MapData>,
    /// Packets that were read early, because their slots were about to change owners.
    waiting: VecDeque<CapturedPackets>,
    discarded: u64,
    /// The unused rest of the latest allocation.
    buffer: BytesMut,
}

impl Reader {
    pub fn new(ring: BorrowedFd<'_>) -> io::Result<Reader> {
        let map = MapData::from_fd(ring.try_clone_to_owned()?).and_then(Map::from_map_data);
        let ring = map.and_then(RingBuf::try_from).map_err(io::Error::other)?;
        Ok(Reader { ring, waiting: VecDeque::new(), discarded: 0, buffer: BytesMut::new() })
    }

    pub fn take(&mut self, slots: &SlotTable, bytes: usize) -> Result<CapturedPackets> {
        match self.waiting.pop_front() {
            Some(batch) => Ok(batch),
            None => self.read(slots, bytes),
        }
    }

    /// Moves the packets of the ring to `waiting`. It reads at most one ring's size, because a flood refills the ring meanwhile.
    pub fn set_aside(&mut self, slots: &SlotTable) -> Result<()> {
        for _ in 0..MAX_BATCHES {
            let batch = self.read(slots, BATCH_BYTES)?;
            if batch.packets.is_empty() {
                break;
            }
            if self.waiting.len() < MAX_BATCHES {
                self.waiting.push_back(batch);
            } else {
                self.discarded += batch.packets.len() as u64;
            }
        }
        Ok(())
    }

    /// Returns the number of packets that were discarded because `waiting` was full.
    pub fn discarded(&self) -> u64 {
        self.discarded
    }

    /// Reads packets from the ring until they take `limit` bytes.
    fn read(&mut self, slots: &SlotTable, limit: usize) -> Result<CapturedPackets> {
        let boot_unix_nanos =
            boot_time()?.duration_since(UNIX_EPOCH).map_or(0, |since_epoch| since_epoch.as_nanos() as u64);
        let mut batch = CapturedPackets::default();
        let mut size = 0;
        let mut origin_indexes = HashMap::new();
        let mut previous = None;
        while size < limit
            && let Some(element) = self.ring.next()
        {
            let Some((header, bytes)) = element.split_at_checked(size_of::<CapturedHeader>()) else {
                continue;
            };
            let header: CapturedHeader = bytemuck::pod_read_unaligned(header);
            let key = OriginKey::of(&header);
            let origin = match previous {
                // Consecutive packets mostly share their origin, which spares the hash.
                Some((previous_key, origin)) if previous_key == key => origin,
                _ => *origin_indexes.entry(key).or_insert_with(|| {
                    size += ORIGIN_BYTES;
                    batch.origins.push(origin(&header, slots));
                    batch.origins.len() - 1
                }),
            };
            previous = Some((key, origin));
            size += element.len();
            if self.buffer.capacity() < bytes.len() {
                self.buffer.reserve(BATCH_BYTES);
            }
            self.buffer.extend_from_slice(bytes);
            batch.packets.push(CapturedPacket {
                origin,
                unix_nanos: boot_unix_nanos.wrapping_add(header.time).cast_signed(),
                length: header.length,
                bytes: self.buffer.split().freeze(),
            });
        }
        Ok(batch)
    }
}

/// The fields of a packet's header that determine its [`PacketOrigin`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct OriginKey {
    slot: u32,
    audited_slot: u32,
    interface: u32,
    stage: u8,
    verdict: u8,
    hook: u8,
}

impl OriginKey {
    fn of(header: &CapturedHeader) -> OriginKey {
        let CapturedHeader { slot, audited_slot, interface, stage, verdict, hook, .. } = *header;
        OriginKey { slot, audited_slot, interface, stage, verdict, hook }
    }
}

fn origin(header: &CapturedHeader, slots: &SlotTable) -> PacketOrigin {
    let stages = [Stage::Failsafe, Stage::Filter, Stage::Balancer];
    let owner_of = |wanted| slots.iter().find(|(_, slot)| *slot == wanted).map(|(key, _)| key.clone());
    PacketOrigin {
        interface: interface_name(header.interface),
        hook: match header.hook {
            capture_hook::TC_INGRESS => Hook::TcIngress,
            capture_hook::TC_EGRESS => Hook::TcEgress,
            _ => Hook::Xdp,
        },
        verdict: XdpAction::try_from(u32::from(header.verdict)).unwrap_or(XdpAction::Aborted),
        stage: stages.into_iter().find(|stage| *stage as u8 == header.stage).unwrap_or(Stage::None),
        owner: owner_of(header.slot),
        audited: owner_of(header.audited_slot),
    }
}
