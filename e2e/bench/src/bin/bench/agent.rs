//! Command that benchmarks an idle agent and its reaction to a flood; see `docs/performance/agent.md`.
//!
//! Needs root.

use sluice_bench::clients::{Flood, Scenario};
use sluice_bench::idle::{self, Usage};
use sluice_bench::report::Table;

use crate::page::Arguments;

const FLOODS: [(&str, Flood); 3] =
    [("UDP at a closed port", Flood::Control), ("SYN", Flood::Syn), ("ACK", Flood::Ack)];

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    eprintln!("an idle agent, for two minutes");
    let (usage, mut times) = (idle::measure()?, Vec::new());
    for (name, flood) in FLOODS {
        eprintln!("a flood: {name}");
        times.push((
            name,
            Scenario { flood, packets_per_second: None, is_automatic: true }.time_to_arm()?.as_secs_f64(),
        ));
    }
    arguments.publish(
        "bench-agent",
        &tables(&usage, &times),
        serde_json::json!({"idle": usage, "seconds_to_arm": times}),
    )
}

fn tables(usage: &[Usage], times: &[(&str, f64)]) -> [Table; 2] {
    let row = |Usage { situation, millicores, wake_ups_per_second, heap_mib }: &Usage| {
        vec![
            situation.to_string(),
            format!("{millicores:.1}"),
            format!("{wake_ups_per_second:.0}"),
            format!("{heap_mib:.0}"),
        ]
    };
    let times = times.iter().map(|(name, seconds)| vec![name.to_string(), format!("{seconds:.2}")]);
    [
        Table {
            heads: vec!["agent", "millicores", "wake-ups per second", "heap, MiB"],
            rows: usage.iter().map(row).collect(),
        },
        Table { heads: vec!["flood on every CPU", "seconds until a rule is armed"], rows: times.collect() },
    ]
}
