//! Embeds the kernel programs that `build.rs` compiles from `ebpf/`.

use sluice_plan::Hook;

/// ELF object with the XDP program and all of its maps, and [`MARK_PROGRAM`], which has none.
pub static OBJECT: &[u8] = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/sluice.o"));

/// The ELF object built for tcx.
static TC_OBJECT: &[u8] = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/sluice_tc.o"));

/// Each program is named after its tracepoint. Their only map is [`EXCEPTIONS_MAP`].
pub const TRACE_PROGRAMS: [&str; 4] = ["xdp_exception", "xdp_bulk_tx", "xdp_devmap_xmit", "xdp_redirect_err"];

/// Only the tracepoint programs use this map.
pub const EXCEPTIONS_MAP: &str = "EXCEPTIONS";

pub const CAPTURE_SETTINGS: &str = ".data.capture";
pub const CAPTURE_RING: &str = "CAPTURED";
pub const CAPTURE_COUNTS: &str = "CAPTURE_COUNTS";
/// The maps that exist only during a packet capture.
pub const CAPTURE_MAPS: [&str; 5] =
    [CAPTURE_SETTINGS, CAPTURE_RING, CAPTURE_COUNTS, "CAPTURE_PENDING", "CAPTURE_TOKENS"];

/// For tcx ingress: gives packets the mark that the XDP program left for them.
pub const MARK_PROGRAM: &str = "sluice_mark";

/// For tc egress: lowers the MSS in the SYN-ACKs of the VIPs in [`MSS_MAP`], which no other program has.
pub const MSS_CLAMP: &str = "sluice_clamp";
pub const MSS_MAP: &str = "VIP_MSS";

/// For tc egress, in the object for tcx: records the flows on which the node sends.
pub const FLOW_RECORDER: &str = "sluice_record";

/// In the same object: summarises the flow table in test runs.
pub const FLOW_SUMMARISER: &str = "sluice_summary";

pub fn object(hook: Hook) -> &'static [u8] {
    if hook == Hook::Xdp { OBJECT } else { TC_OBJECT }
}

pub fn program(hook: Hook) -> &'static str {
    if hook == Hook::Xdp { "sluice_xdp" } else { "sluice_tc" }
}

/// Name of the map that holds the constants of a program.
pub const RODATA: &str = ".rodata";
