//! Compiles tcpdump expressions to classic BPF with libpcap.
//!
//! The result is the program that `tcpdump -r FILE EXPRESSION` runs on an Ethernet capture. The build script links a copy of
//! libpcap that has its own port and protocol names, and resolves no other name.

mod diagnosis;
mod libpcap;
mod limits;
mod tokens;

use sluice_pattern::PatternError;
use sluice_policy::pattern::PcapFilter;

pub use limits::{MAX_DEPTH, MAX_INSTRUCTIONS, MAX_LENGTH};

/// Compiles an expression. Several threads can call it at once.
///
/// # Errors
/// If libpcap rejects the expression, it exceeds a limit, or it has no meaning in a filter.
pub fn compile(expression: &str) -> Result<PcapFilter, PatternError> {
    limits::check_text(expression)?;
    // The optimizer's time grows with the cube of its input, so the size is checked without it.
    let plain = libpcap::compile(expression).map_err(|message| diagnosis::of_parser(expression, &message))?;
    limits::check_size(expression, plain.len())?;
    let instructions = libpcap::compile_optimized(expression)
        .map_err(|message| diagnosis::of_optimizer(expression, &message))?;
    Ok(PcapFilter { expression: expression.to_owned(), instructions })
}
