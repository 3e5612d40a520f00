//! Looks interfaces up by their index.

use nix::errno::Errno;

use crate::select::LocalInterface;

/// Returns the interface's name, or its index if the list lacks it.
pub fn name_of(interfaces: &[LocalInterface], ifindex: u32) -> String {
    match interfaces.iter().find(|interface| interface.ifindex == ifindex) {
        Some(interface) => interface.name.clone(),
        None => format!("index {ifindex}"),
    }
}

/// Whether the interface exists. A link's info does not distinguish a removed interface from a detached link.
pub fn interface_exists(ifindex: u32) -> bool {
    let mut name = [0; libc::IF_NAMESIZE];
    // SAFETY: the buffer has the size that the function requires. The wrapper in nix does not report its failure.
    let is_found = !unsafe { libc::if_indextoname(ifindex, name.as_mut_ptr()) }.is_null();
    // The C libraries differ in their error for an unknown index.
    is_found || !matches!(Errno::last(), Errno::ENXIO | Errno::ENODEV)
}
