//! What the end-to-end tests share.

pub mod bench;
pub mod harness;
pub mod oracle;
pub mod packets;
pub mod traffic;
