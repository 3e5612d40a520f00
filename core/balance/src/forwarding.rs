//! Combines the planned rings with a node's detours into the tables that its eBPF program follows.

mod detours;
mod ports;
mod receivers;
mod table;

pub use detours::{Detour, Detours};
pub(crate) use ports::TcpRing;
pub use ports::{Port, planned_rings, ports};
pub use table::SlotTable;
