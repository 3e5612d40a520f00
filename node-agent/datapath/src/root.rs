//! The root program of an interface. It stays attached, and jumps to the active program through a slot.
//!
//! Some drivers reset the NIC for every program that they get. They do not notice a change of the slot.
//!
//! A root is pinned among the other programs, in a directory that is named after its link.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use crate::bpf::{self, Kind};
use crate::error::{Context, Result};
use crate::load::load_root;
use crate::pin;
use crate::program::PROGRAM_PIN;

/// A root's pin directory has this prefix, followed by the name of its link's pin.
const PREFIX: &str = "root-";
const SLOT_PIN: &str = "slot";

#[derive(Debug)]
pub struct Root {
    program: OwnedFd,
    id: u32,
    /// The kernel empties the slot when its last descriptor or pin goes.
    slot: OwnedFd,
}

impl Root {
    /// Loads a root that jumps to `target`.
    pub fn load(target: BorrowedFd<'_>) -> Result<Root> {
        let root = Root::load_empty()?;
        root.set_target(target)?;
        Ok(root)
    }

    pub fn load_empty() -> Result<Root> {
        let (program, slot) = load_root()?;
        Root::new(program, slot).context(|| "querying the root program".into())
    }

    /// Opens the root of the link with this pin, if it has one.
    pub fn open(link_pin: &Path) -> Option<Root> {
        let open = |name, kind| bpf::get(&directory(link_pin).join(name), kind).ok();
        Root::new(open(PROGRAM_PIN, Kind::Program)?, open(SLOT_PIN, Kind::Map)?).ok()
    }

    fn new(program: OwnedFd, slot: OwnedFd) -> io::Result<Root> {
        let info = bpf::program_info(program.as_fd())?;
        if info.map_ids != [bpf::id(slot.as_fd(), Kind::Map)?] {
            return Err(io::Error::other("the program uses another slot"));
        }
        Ok(Root { program, id: info.id, slot })
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.program.as_fd()
    }

    pub fn id(&self) -> u32 {
        self.id
    }

    /// Returns the id of the program in the slot.
    pub fn target(&self) -> Result<Option<u32>> {
        bpf::inner_id(self.slot.as_fd(), 0).context(|| "reading the slot of the root program".into())
    }

    /// Replaces the program in the slot atomically.
    pub fn set_target(&self, program: BorrowedFd<'_>) -> Result<()> {
        bpf::update(self.slot.as_fd(), &0u32.to_ne_bytes(), &program.as_raw_fd().to_ne_bytes())
            .context(|| "writing the slot of the root program".into())
    }

    pub fn clear(&self) -> Result<()> {
        bpf::remove_inner(self.slot.as_fd(), 0).context(|| "emptying the slot of the root program".into())
    }

    pub fn is_pinned(&self, link_pin: &Path) -> bool {
        self.pins(link_pin).iter().all(|(path, object, kind)| pin::is_of(path, *object, *kind))
    }

    pub fn ensure_pinned(&self, link_pin: &Path) -> Result<()> {
        self.pins(link_pin).iter().try_for_each(|(path, object, kind)| pin::ensure(path, *object, *kind))
    }

    fn pins(&self, link_pin: &Path) -> [(PathBuf, BorrowedFd<'_>, Kind); 2] {
        let dir = directory(link_pin);
        [
            (dir.join(SLOT_PIN), self.slot.as_fd(), Kind::Map),
            (dir.join(PROGRAM_PIN), self.fd(), Kind::Program),
        ]
    }
}

fn directory(link_pin: &Path) -> PathBuf {
    let name = link_pin.file_name().unwrap_or_default().to_string_lossy();
    link_pin.parent().unwrap_or(link_pin).with_file_name("programs").join(format!("{PREFIX}{name}"))
}

/// Returns the path of the link's pin, if this program directory holds a root.
pub fn link_pin(program_dir: &Path) -> Option<PathBuf> {
    let name = program_dir.file_name()?.to_str()?.strip_prefix(PREFIX)?;
    Some(program_dir.parent()?.with_file_name("links").join(name))
}
