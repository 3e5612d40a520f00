//! Identifies the owner of a foreign XDP program that occupies an interface.
//!
//! Another Sluice installation on this node and libxdp's dispatcher are recognised by their pins. Unlike program names, pins can
//! be read without extra privileges.

use std::fs;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use crate::bpf::{self, Kind};
use crate::error::Error;
use sluice_plan::Hook;

use crate::attached::Attached;
use crate::object::program;

/// The name of libxdp's dispatcher program.
const DISPATCHER: &str = "xdp_dispatcher";
/// The default directory of libxdp's pins.
const LIBXDP_BPFFS: &str = "/sys/fs/bpf";

/// Refines [`Error::ForeignProgram`] if the program belongs to another Sluice installation or is libxdp's
/// dispatcher.
pub fn identify_owner(error: Error, root: &Path, ifindex: u32) -> Error {
    let Error::ForeignProgram { interface, program: attached } = error else { return error };
    if is_dispatcher(root, ifindex, &attached) {
        return Error::Dispatcher { interface, program: attached };
    }
    let pins = pinned_beside(root, attached.program_id);
    if pins.is_some() || attached.name.as_deref() == Some(program(Hook::Xdp)) {
        Error::OtherSluice { interface, program: attached, pins }
    } else {
        Error::ForeignProgram { interface, program: attached }
    }
}

/// Whether the program is libxdp's dispatcher.
///
/// The pin of a dispatcher is named after its interface and program (libxdp, `xdp_mp_get_pin_path`).
fn is_dispatcher(root: &Path, ifindex: u32, attached: &Attached) -> bool {
    let pin = format!("xdp/dispatch-{ifindex}-{}", attached.program_id);
    let bpffs = [Some(Path::new(LIBXDP_BPFFS)), root.parent()];
    let is_pinned = bpffs.into_iter().flatten().any(|bpffs| bpffs.join(&pin).exists());
    is_pinned || attached.name.as_deref() == Some(DISPATCHER)
}

/// Returns the sibling directory of `root` that has a pinned link to this program.
fn pinned_beside(root: &Path, program_id: u32) -> Option<PathBuf> {
    let siblings = fs::read_dir(root.parent()?).ok()?.flatten().map(|entry| entry.path());
    siblings.filter(|other| other != root).find(|other| holds_link_to(other, program_id))
}

fn holds_link_to(root: &Path, program_id: u32) -> bool {
    let pins = fs::read_dir(root.join("links")).into_iter().flatten().flatten();
    let links = pins.filter_map(|pin| bpf::get(&pin.path(), Kind::Link).ok());
    links.filter_map(|link| bpf::link_info(link.as_fd()).ok()).any(|link| link.program_id == program_id)
}
