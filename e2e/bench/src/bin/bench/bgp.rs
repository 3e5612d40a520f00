//! Command that benchmarks the BGP speaker; see `docs/design/bgp.md`.
//!
//! Needs root.

use crate::page::Arguments;

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let times = sluice_bench::bgp::measure()?;
    arguments.publish("bench-bgp", &[times.table()], serde_json::json!({"times": times}))
}
