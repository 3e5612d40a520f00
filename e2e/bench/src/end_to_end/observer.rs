//! Watches a row's frames with a Sluice capture or with tcpdump.
//!
//! A row's cost includes the reader: the agent's code that empties the ring, or the tcpdump process, which writes to `/dev/null`.

use std::cell::Cell;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use sluice_datapath::load::{LoadSpec, Loaded, load};
use sluice_datapath::{Capture, CaptureLosses, CaptureOptions};
use sluice_plan::NodePlan;
use sluice_testkit::process::{Process, eventually};
use tempfile::TempDir;

use super::receiver::Receiver;
use crate::cases;

/// Longer than any benchmark.
const LEASE: Duration = Duration::from_hours(24);
const TIMEOUT: Duration = Duration::from_secs(20);

pub struct Observer {
    tool: Tool,
    /// The expression matches every frame. Otherwise it matches none.
    matches: bool,
}

enum Tool {
    Capture { capture: Box<Capture>, taken: Cell<u64> },
    Tcpdump { process: Process, _logs: TempDir },
}

impl Observer {
    /// Also returns the plan's program with the capture's code.
    pub fn capture(plan: &NodePlan, expression: &str, matches: bool) -> anyhow::Result<(Observer, Loaded)> {
        let rule = cases::dropping(vec![serde_json::json!({"pcap": expression})])?;
        let compiled = rule.plan.filters.tables.programs.programs.first().context("no match program")?;
        let options = CaptureOptions { expression: Some(compiled.code.clone()), ..CaptureOptions::default() };
        let capture = Box::new(Capture::new(options).map_err(anyhow::Error::msg)?);
        capture.run_for(LEASE)?;
        let loaded = load(plan, &LoadSpec { capture: Some(capture.parts()), ..LoadSpec::everything(plan) })?;
        Ok((Observer { tool: Tool::Capture { capture, taken: Cell::new(0) }, matches }, loaded))
    }

    pub fn tcpdump(receiver: &Receiver, expression: &str, matches: bool) -> anyhow::Result<Observer> {
        let logs = tempfile::tempdir()?;
        let mut command = Command::new("tcpdump");
        command.args(["-Z", "root", "-p", "-n", "-i", "eth0", "-B", "32768", "-w", "/dev/null", expression]);
        let process = receiver.start("tcpdump", logs.path(), command)?;
        wait_for(&process, "listening on")?;
        Ok(Observer { tool: Tool::Tcpdump { process, _logs: logs }, matches })
    }

    /// Reads the capture's packets on the calling thread.
    pub fn read(&self) -> anyhow::Result<()> {
        if let Tool::Capture { capture, taken } = &self.tool {
            taken.set(taken.get() + capture.take(usize::MAX)?.packets.len() as u64);
        }
        Ok(())
    }

    /// Returns the nanoseconds of CPU that the observer has used outside the calling thread.
    pub fn other_cpu_time(&self) -> anyhow::Result<u64> {
        let Tool::Tcpdump { process, .. } = &self.tool else { return Ok(0) };
        let text = std::fs::read_to_string(format!("/proc/{}/schedstat", process.pid()))?;
        Ok(text.split(' ').next().context("schedstat is empty")?.parse()?)
    }

    /// Ends the observation, and checks that it saw each of the frames that match and lost none.
    pub fn check(&self, frames: u64) -> anyhow::Result<()> {
        let expected = if self.matches { frames } else { 0 };
        self.read()?;
        match &self.tool {
            Tool::Capture { capture, taken } => {
                let (taken, losses) = (taken.get(), capture.losses()?);
                ensure!(
                    taken == expected && losses == CaptureLosses::default(),
                    "the capture took {taken} of {expected} frames: {losses:?}"
                );
            }
            Tool::Tcpdump { process, .. } => {
                process.signal(Signal::SIGINT)?;
                let log = wait_for(process, "dropped by kernel")?;
                let totals = format!("\n{expected} packets received by filter\n0 packets dropped by kernel");
                ensure!(log.contains(&totals), "tcpdump did not see {expected} frames: {log}");
            }
        }
        Ok(())
    }
}

fn wait_for(process: &Process, text: &str) -> anyhow::Result<String> {
    let log = eventually(TIMEOUT, || Ok(Some(process.log()).filter(|log| log.contains(text))));
    log.with_context(|| format!("tcpdump did not print {text:?}: {}", process.log()))
}
