//! Writes conditions as a rule's match, a tcpdump expression, a FlowSpec rule or plain text.

mod filter;
mod flowspec;
mod tcpdump;
mod text;

pub(crate) use filter::to_match;
pub use flowspec::FlowSpec;
pub(crate) use flowspec::{flowspec, flowspec_holds};
pub(crate) use tcpdump::tcpdump;
pub(crate) use text::describe;
