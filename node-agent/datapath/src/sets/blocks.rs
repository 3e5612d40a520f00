//! Stores one address family of a set in an immutable kernel map.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use sluice_abi::{MapShape, SET_BLOCKS};

use super::layout::Layout;
use crate::bpf;

#[derive(Debug)]
pub struct Blocks {
    map: OwnedFd,
    id: u32,
    bytes: u64,
}

impl Blocks {
    /// Makes, fills and freezes the map, and reads all of it back.
    ///
    /// # Errors
    /// Also `InvalidData` where the kernel gives back other bytes.
    pub fn make(layout: &Layout) -> io::Result<Blocks> {
        let map = new(layout.blocks())?;
        let keys: Vec<u32> = (0..layout.blocks()).collect();
        bpf::update_batch(map.as_fd(), bytemuck::cast_slice(&keys), layout.bytes(), layout.blocks())?;
        // From now on nobody can change it: not user space, for it is frozen, and no program by its flags.
        bpf::freeze(map.as_fd())?;
        let id = bpf::map_info(map.as_fd())?.id;
        let blocks = Blocks { map, id, bytes: layout.bytes().len() as u64 };
        if !blocks.holds(layout)? {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the contents in the kernel differ"));
        }
        Ok(blocks)
    }

    /// Reads the whole map.
    pub fn holds(&self, layout: &Layout) -> io::Result<bool> {
        Ok(self.bytes == layout.bytes().len() as u64 && bpf::holds(self.fd(), layout.bytes())?)
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.map.as_fd()
    }

    pub fn id(&self) -> u32 {
        self.id
    }

    /// What it takes up in the kernel.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
impl Blocks {
    /// As a kernel would have it that does not keep a frozen map from being changed.
    pub fn make_open(layout: &Layout) -> io::Result<Blocks> {
        let map = new(layout.blocks())?;
        let keys: Vec<u32> = (0..layout.blocks()).collect();
        bpf::update_batch(map.as_fd(), bytemuck::cast_slice(&keys), layout.bytes(), layout.blocks())?;
        let id = bpf::map_info(map.as_fd())?.id;
        Ok(Blocks { map, id, bytes: layout.bytes().len() as u64 })
    }
}

fn new(blocks: u32) -> io::Result<OwnedFd> {
    bpf::create_map("set", &MapShape { entries: blocks, ..SET_BLOCKS })
}
