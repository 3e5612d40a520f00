//! A balancer image in the kernel: a frozen array with one value, which a program reaches through a map of maps.
//!
//! The value has the same size for a program's whole life. The kernel can then inline both lookups.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use sluice_abi::{Config, IMAGE_SLACK, MapShape};
use sluice_plan::Hash;

use super::image::BalancerSlots;
use crate::bpf;

/// The name of the program's map of maps.
pub const IMAGE: &str = "IMAGE";

const ARRAY: u32 = 2;
const ARRAY_OF_MAPS: u32 = 12;
const ONLY_KEY: [u8; 4] = [0; 4];

/// Returns the capacity for an image of this size. It has spare space, so that adding backends rarely needs a
/// new program.
pub fn capacity_for(bytes: u32) -> u64 {
    const MIN_SPARE_BYTES: u64 = 64 << 10;
    let bytes = u64::from(bytes);
    (bytes + bytes / 4 + MIN_SPARE_BYTES).next_power_of_two()
}

pub fn new_outer_map(config: &Config) -> io::Result<OwnedFd> {
    let inner = Some(&shape(config));
    bpf::create_map(IMAGE, &MapShape { kind: ARRAY_OF_MAPS, key: 4, value: 4, entries: 1, flags: 0, inner })
}

fn shape(config: &Config) -> MapShape<'static> {
    let value = config.image_mask as u32 + 1 + IMAGE_SLACK;
    MapShape { kind: ARRAY, key: 4, value, entries: 1, flags: 0, inner: None }
}

#[derive(Debug)]
pub struct KernelImage {
    map: OwnedFd,
    id: u32,
    hash: Hash,
    /// The counter slots that it refers to.
    pub slots: BalancerSlots,
}

impl KernelImage {
    /// Writes, freezes and reads back an image for a program with these constants.
    pub fn new(bytes: &[u8], slots: BalancerSlots, config: &Config) -> io::Result<KernelImage> {
        if bytes.len() as u64 > config.image_mask + 1 {
            return Err(io::Error::other(format!("{} bytes do not fit the program's image", bytes.len())));
        }
        let shape = shape(config);
        let map = bpf::create_map("image", &shape)?;
        let mut value = bytes.to_vec();
        value.resize(shape.value as usize, 0);
        bpf::update(map.as_fd(), &ONLY_KEY, &value)?;
        bpf::freeze(map.as_fd())?;
        let mut read_back = vec![0; value.len()];
        bpf::lookup(map.as_fd(), &ONLY_KEY, &mut read_back)?;
        if read_back != value {
            return Err(io::Error::other("the kernel returned other bytes than were written"));
        }
        Ok(KernelImage { id: bpf::map_info(map.as_fd())?.id, map, hash: Hash::of(bytes), slots })
    }

    /// Whether the image was made from these bytes.
    pub fn holds(&self, bytes: &[u8]) -> bool {
        self.hash == Hash::of(bytes)
    }

    /// Whether a program's map of maps refers to this image.
    pub fn is_in(&self, outer: BorrowedFd<'_>) -> bool {
        let mut id = [0; 4];
        bpf::lookup(outer, &ONLY_KEY, &mut id).is_ok() && u32::from_ne_bytes(id) == self.id
    }

    /// Makes this the program's image. When it returns, no packet uses the previous one any more.
    pub fn install(&self, outer: BorrowedFd<'_>) -> io::Result<()> {
        if self.is_in(outer) {
            Ok(())
        } else {
            bpf::update(outer, &ONLY_KEY, &self.map.as_raw_fd().to_ne_bytes())
        }
    }
}
