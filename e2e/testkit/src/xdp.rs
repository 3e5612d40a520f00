//! Inspects XDP programs with bpftool.

use serde_json::Value;

use crate::process::run;

/// Returns the program to which an attached root jumps. Returns `attached` for any other program, and for an empty slot.
pub fn running_program(attached: u32) -> u32 {
    let target = || {
        let value = bpftool(&format!("map lookup id {} key 0 0 0 0", slot(attached)?))?;
        let byte = |at: usize| u8::from_str_radix(value["value"][at].as_str()?.strip_prefix("0x")?, 16).ok();
        Some(u32::from_ne_bytes([byte(0)?, byte(1)?, byte(2)?, byte(3)?]))
    };
    target().unwrap_or(attached)
}

/// Returns the id of a root's program array.
pub fn slot(root: u32) -> Option<u64> {
    let map = bpftool(&format!("prog show id {root}"))?["map_ids"][0].as_u64()?;
    (bpftool(&format!("map show id {map}"))?["type"] == "prog_array").then_some(map)
}

fn bpftool(command: &str) -> Option<Value> {
    let arguments: Vec<&str> = ["--json"].into_iter().chain(command.split(' ')).collect();
    serde_json::from_str(&run("bpftool", &arguments).ok()?).ok()
}
