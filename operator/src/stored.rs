//! Turns the operator's stored records of every release into today's types. `docs/design/formats.md` lists the formats.
//!
//! Only this module names releases. It converts a record when it reads it, and the operator writes only today's format.

pub mod drains;
pub mod index;
pub mod index_edits;
pub mod json;
pub mod kept;
pub mod mitigations;
pub mod surroundings;
#[cfg(test)]
mod tests;

/// The ring size of the load balancers that release 0.3.0 generated for Services.
pub const LARGE_GENERATED_RING: u32 = 4096;
