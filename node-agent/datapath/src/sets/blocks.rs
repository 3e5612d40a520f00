//! Stores one address family of a set, or its front, in an immutable kernel map.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use sluice_abi::MapShape;

use super::layout::Layout;
use crate::bpf;

#[derive(Debug)]
pub struct Blocks {
    map: OwnedFd,
    id: u32,
    bytes: u64,
}

impl Blocks {
    /// Creates a map with values of this shape, fills and freezes it, and reads all of it back.
    ///
    /// # Errors
    /// Returns `InvalidData` if the kernel returns other bytes.
    pub fn make(layout: &Layout, shape: MapShape) -> io::Result<Blocks> {
        let blocks = Blocks::make_open(layout, shape)?;
        // User space cannot change a frozen map, and the shape's flags keep programs from writing it.
        bpf::freeze(blocks.fd())?;
        if !blocks.holds(layout)? {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the contents in the kernel differ"));
        }
        Ok(blocks)
    }

    /// Creates and fills a map without freezing it.
    pub fn make_open(layout: &Layout, shape: MapShape) -> io::Result<Blocks> {
        let entries = layout.bytes().len() as u32 / shape.value;
        let map = bpf::create_map("set", &MapShape { entries, ..shape })?;
        bpf::update_batch(
            map.as_fd(),
            bytemuck::cast_slice(&Vec::from_iter(0..entries)),
            layout.bytes(),
            entries,
        )?;
        let id = bpf::map_info(map.as_fd())?.id;
        Ok(Blocks { map, id, bytes: layout.bytes().len() as u64 })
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

    /// Returns the size of the map's values.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}
