//! Runs the rows of the packet benchmark for another process, which compares them with its own in the same rounds.
//!
//! That process belongs to the next release, so the protocol must not change.
//!
//! The first line of output is a JSON array with each row's name and the most packets that one run may have. Each line of input has
//! a row's position and a number of packets. The answer is the CPU time of that run in nanoseconds.

use std::time::Duration;

use anyhow::{Context, ensure};
use nix::time::{ClockId, clock_gettime};
use sluice_bench::cases::{self, Row};

pub fn run() -> anyhow::Result<()> {
    let all = cases::all()?;
    let most = |row: &Row| row.sampler.as_ref().map_or(u32::MAX, |sampler| sampler.borrow().max_packets());
    let rows: Vec<_> = all.rows.iter().map(|row| (&row.label.name, most(row))).collect();
    println!("{}", serde_json::to_string(&rows)?);
    for line in std::io::stdin().lines() {
        let line = line?;
        let (position, packets) = line.split_once(' ').context("a request has two numbers")?;
        let row = all.rows.get(position.parse::<usize>()?).context("no such row")?;
        println!("{}", time(row, packets.parse()?, all.ingress)?.as_nanos());
    }
    Ok(())
}

fn time(row: &Row, packets: u32, ingress: u32) -> anyhow::Result<Duration> {
    row.prepare(ingress)?;
    row.reset_sampler()?;
    let start = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)?;
    let action = row.program.run(&row.frame, packets, ingress)?;
    let spent = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)? - start;
    ensure!(action == row.expected, "{}: the program returned {action:?}", row.label.name);
    Ok(spent.into())
}
