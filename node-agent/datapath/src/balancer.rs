//! Builds the balancer image from a plan and the node's next hops, and puts it into the kernel.

mod address_table;
mod image;
mod kernel_image;
mod mask;
mod strays;

pub use image::{BalancerSlots, Image, Site};
pub use kernel_image::{IMAGE, KernelImage, capacity_for, new_outer_map};
pub use mask::BalancerMask;
pub use strays::read_strays;
