//! SYN signatures of p0f version 3.
//!
//! A signature matches where p0f 3.09b reports an exact match. There are three deliberate differences:
//!
//! * `ack+` means any acknowledgement number but 0, as p0f's documentation says. p0f tests only one bit of the number.
//! * The version field restricts the IP version, as the documentation says. p0f does not compare it.
//! * IPv6 extension headers are skipped and count in no field, so adding one does not evade a signature. This includes the
//!   Fragment header of a first fragment. p0f ignores all such packets.

mod compile;
mod dispatch;
mod facts;
mod headers;
mod observe;
mod options;
mod parse;
mod signatures;
mod span;
mod template;
#[cfg(test)]
mod tests;
mod values;
mod walk;
mod window;

pub use compile::compile;
pub use observe::of_packet;
pub use parse::{MAX_LENGTH, parse};
