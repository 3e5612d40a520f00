//! TODO

pub mod capabilities;
pub mod interfaces;
mod memory;
pub mod node_facts;
