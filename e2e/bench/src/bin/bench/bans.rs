//! Command that benchmarks the block list; see `docs/design/bans.md`.
//!
//! Needs root.

use crate::page::Arguments;

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let times = sluice_bench::bans::measure()?;
    arguments.publish("bench-bans", &[times.table()], serde_json::json!({"times": times}))
}
