//! Determines the capabilities that the agent advertises in `Hello`.
//!
//! Kernel features are probed, not inferred from the kernel release.

use std::fs;
use std::path::Path;

use sluice_abi::MAX_ENTRIES;
use sluice_proto::MAX_SUCCESSORS;
use sluice_proto::v1::Capabilities;

use crate::host::memory;

/// The memory for each IPv4 prefix of an address set. A prefix takes about 20 bytes in the kernel and a list entry in the agent.
/// A refresh holds both versions, and builds the new one in the agent's memory.
const BYTES_PER_PREFIX: u64 = 96;
/// The memory for the agent itself and for the tables of a protection.
const RESERVED_BYTES: u64 = 128 << 20;
/// Address sets get at least the memory divided by this number, even if the rest is less than [`RESERVED_BYTES`].
const MIN_SHARE_DIVISOR: u64 = 8;

/// Directories that show an installed kubelet or control plane. Processes would not, because Sluice starts first at boot.
const KUBERNETES_DIRECTORIES: [&str; 5] =
    ["/var/lib/kubelet", "/etc/kubernetes", "/var/lib/rancher", "/var/lib/k0s", "/var/snap/microk8s"];

pub fn capabilities(set_prefixes: u64) -> Capabilities {
    Capabilities {
        kernel: read("/proc/sys/kernel/osrelease"),
        tcx: sluice_datapath::tcx(),
        entries: MAX_ENTRIES as u32,
        set_prefixes,
        successors: MAX_SUCCESSORS as u32,
        without_ethernet: sluice_datapath::tcx(),
        without_kubernetes: !may_have_kubernetes(),
        ..Capabilities::default()
    }
}

/// Whether the node has a directory of Kubernetes. A directory that the agent cannot check counts as present.
fn may_have_kubernetes() -> bool {
    KUBERNETES_DIRECTORIES.iter().any(|path| Path::new(path).try_exists().unwrap_or(true))
}

/// Returns how many IPv4 prefixes fit into this process's memory, across all address sets.
pub fn set_prefixes() -> u64 {
    prefixes_within(memory::limit(Path::new("/")).unwrap_or(u64::MAX))
}

/// Returns how many prefixes fit into `memory` bytes.
/// The result is a power of two, so that nodes with similar memory get the same limit.
fn prefixes_within(memory: u64) -> u64 {
    let available = memory.saturating_sub(RESERVED_BYTES).max(memory / MIN_SHARE_DIVISOR);
    let prefixes = available / BYTES_PER_PREFIX;
    1 << prefixes.max(1).ilog2()
}

/// Distinguishes an agent restart from a reboot.
pub fn boot_id() -> String {
    read("/proc/sys/kernel/random/boot_id")
}

fn read(path: &str) -> String {
    fs::read_to_string(path).map_or_default(|text| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_limit_leaves_room_for_a_protection() {
        let limits = [128, 192, 256, 512, 1024].map(|mebibytes| prefixes_within(mebibytes << 20));
        assert_eq!(limits, [131_072, 524_288, 1_048_576, 4_194_304, 8_388_608]);
    }
}
