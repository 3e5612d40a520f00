//! Measures `kubectl sluice block`, from its start until it reports that the node drops the addresses.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Serialize;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::process::{eventually, program};

use super::report::{Spread, Table};

const BATCH: u32 = 10_000;
const FULL: u32 = 100_000;
const ROUNDS: u32 = 5;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize)]
pub struct BanTimes {
    /// A file of 10,000 addresses, on a list with one block.
    pub batch_ms: Spread,
    /// One address, on a list with 100,000 timed blocks.
    pub one_more_ms: Spread,
}

impl BanTimes {
    pub fn table(&self) -> Table {
        let row = |name: &str, Spread { median, least, most }| {
            vec![name.to_owned(), format!("{median:.0}"), format!("{least:.0}–{most:.0}")]
        };
        Table {
            heads: vec!["block, until the node confirms it", "median, ms", "range, ms"],
            rows: vec![
                row("10,000 addresses from a file", self.batch_ms),
                row("one more on a list of 100,000", self.one_more_ms),
            ],
        }
    }
}

/// Uses an operator in directory mode and one agent.
pub fn measure() -> anyhow::Result<BanTimes> {
    let batches = (0..ROUNDS).map(|_| with_fleet(|fleet| block(fleet, 1..1 + BATCH)));
    let batches = batches.collect::<anyhow::Result<Vec<f64>>>()?;
    let singles: Vec<f64> = with_fleet(|fleet| {
        block(fleet, 1..FULL)?;
        (FULL..FULL + ROUNDS).map(|number| block(fleet, number..number + 1)).collect()
    })?;
    Ok(BanTimes { batch_ms: Spread::of(batches.into_iter()), one_more_ms: Spread::of(singles.into_iter()) })
}

/// Runs `work` on a new fleet that already enforces one block.
fn with_fleet<T>(work: impl FnOnce(&Fleet) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let directory = tempfile::tempdir()?;
    let mut fleet = Fleet::build(Options::unique("slbb", 1, directory.path()))?;
    fleet.start()?;
    eventually(TIMEOUT, || Ok(block(&fleet, 0..1).ok()))?;
    work(&fleet)
}

/// Returns the milliseconds that the command takes. No two addresses are adjacent, so none are merged.
fn block(fleet: &Fleet, numbers: Range<u32>) -> anyhow::Result<f64> {
    let line = |number: u32| format!("{}\n", Ipv4Addr::from(0x6440_0000 + 32 * number));
    let list = fleet.options.directory.join("bans.txt");
    std::fs::write(&list, numbers.map(line).collect::<String>())?;
    let mut command = fleet.hub.command(program("kubectl-sluice")?);
    command
        .args(["block", "--for", "1h", "--reason", "fail2ban sshd", "-f"])
        .arg(list)
        .arg("--data")
        .arg(fleet.data());
    let start = Instant::now();
    let output = command.output()?;
    let took = start.elapsed();
    let is_confirmed = String::from_utf8_lossy(&output.stdout).contains("on 1 of 1 nodes");
    ensure!(output.status.success() && is_confirmed, "block: {}", String::from_utf8_lossy(&output.stderr));
    Ok(took.as_secs_f64() * 1e3)
}
