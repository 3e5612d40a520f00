//! The parts that a program needs for a packet capture: the expression and the maps of `ebpf/src/tap/capture.rs`.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};

use aya::maps::MapData;
use sluice_plan::Hook;
use sluice_plan::match_program::{MAX_SIZE, Program};

use super::{elf_cache, new_map};
use crate::error::{Error, LoadError};
use crate::object::CAPTURE_MAPS;

/// All programs of one capture share it. Its maps are never pinned.
#[derive(Debug)]
pub struct CaptureParts {
    pub(super) expression: Program,
    maps: BTreeMap<&'static str, MapData>,
}

/// Two captures differ even if their expressions are equal, because each has its own maps.
impl PartialEq for CaptureParts {
    fn eq(&self, other: &CaptureParts) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for CaptureParts {}

impl CaptureParts {
    /// Validates the expression and creates the maps.
    pub(crate) fn new(expression: Program) -> Result<CaptureParts, String> {
        expression.validate().map_err(|error| format!("the expression's program is invalid: {error}"))?;
        let size = expression.size();
        if size > MAX_SIZE {
            return Err(format!("the expression needs {size} instructions, and the limit is {MAX_SIZE}"));
        }
        let maps = create_maps().map_err(|error| Error::from(error).to_string())?;
        Ok(CaptureParts { expression, maps })
    }

    /// `name` must be one of [`CAPTURE_MAPS`].
    pub(crate) fn map(&self, name: &str) -> BorrowedFd<'_> {
        self.maps[name].fd().as_fd()
    }
}

fn create_maps() -> Result<BTreeMap<&'static str, MapData>, LoadError> {
    let btf = elf_cache::btf(Hook::Xdp)?;
    let create = |name| Ok((name, new_map::new(name, elf_cache::definition(name)?, btf)?));
    CAPTURE_MAPS.into_iter().map(create).collect()
}
