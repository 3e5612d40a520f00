//! Calls libpcap's compiler. An error is libpcap's message.

use pcap::{BpfInstruction, Capture, Error, Linktype};
use sluice_policy::pattern::ClassicInstruction;

pub fn compile(expression: &str) -> Result<Vec<ClassicInstruction>, String> {
    call(expression, false)
}

/// Compiles as tcpdump does. The optimizer removes loads, which changes the result for frames that are too short for them.
pub fn compile_optimized(expression: &str) -> Result<Vec<ClassicInstruction>, String> {
    call(expression, true)
}

fn call(expression: &str, optimize: bool) -> Result<Vec<ClassicInstruction>, String> {
    let compiled = Capture::dead(Linktype::ETHERNET).and_then(|handle| handle.compile(expression, optimize));
    let program = compiled.map_err(|error| match error {
        Error::PcapError(message) => message.trim().to_owned(),
        other => other.to_string(),
    })?;
    let convert = |instruction| {
        fields(instruction).ok_or_else(|| format!("the instruction `{instruction}` is unreadable"))
    };
    program.get_instructions().iter().map(convert).collect()
}

/// The `pcap` crate reveals an instruction's fields only as text.
fn fields(instruction: &BpfInstruction) -> Option<ClassicInstruction> {
    let text = instruction.to_string();
    let mut numbers = text.split(' ');
    Some(ClassicInstruction(
        numbers.next()?.parse().ok()?,
        numbers.next()?.parse().ok()?,
        numbers.next()?.parse().ok()?,
        numbers.next()?.parse().ok()?,
    ))
}
