//! Builds the balancer image from a plan and the node's next hops, and puts it into the kernel.

mod active_slots;
mod address_table;
mod connection_records;
mod handshakes;
mod image;
mod kernel_image;
mod mask;

pub use active_slots::ActiveSlots;
pub use connection_records::ConnectionRecords;
pub use handshakes::{FORMER_HANDSHAKES, migrate_handshakes};
pub use image::{BalancerSlots, Image, Site};
pub use kernel_image::{IMAGE, KernelImage, capacity_for, new_outer_map};
pub use mask::BalancerMask;
