//! Measures the CPU time, the wake-ups and the memory of an agent with a filter and a protection, but without traffic.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde::Serialize;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::protection::{PATIENCE, PROTECTION, protection_above};
use sluice_testkit::netns::Netns;

/// By then, an agent has finished its start, and its sampler sleeps.
pub const SETTLE: Duration = Duration::from_secs(12);
/// This includes one verification of the plan.
const SECONDS: u32 = 30;
const PODS: u32 = 100;
const FILTER: &str = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {name: edge}\nspec:\n  interfaces: {defaultRoute: true}\n  \
                      rules: [{name: telnet, action: Drop, match: {protocols: [TCP], destinationPorts: [23]}}]\n";

#[derive(Debug, Serialize)]
pub struct Usage {
    pub situation: &'static str,
    pub millicores: f64,
    pub wake_ups_per_second: f64,
    pub heap_mib: f64,
}

pub fn measure() -> anyhow::Result<Vec<Usage>> {
    let directory = tempfile::tempdir()?;
    let options = Options::unique("bi", 1, directory.path());
    let (mut fleet, pods) = (Fleet::build(options)?, Netns::unnamed()?);
    fleet.write_policy("protection.yaml", &protection_above("{}", &[]))?;
    fleet.write_policy("edge.yaml", FILTER)?;
    fleet.start()?;
    fleet.wait_ready(PROTECTION, 1, "", PATIENCE)?;
    let (node, agent) =
        (&fleet.edges[0].netns, fleet.edges[0].agent.as_ref().context("no agent runs")?.pid());
    let idle = observe("idle", agent, |_| Ok(()))?;
    (0..PODS).try_for_each(|number| add_pod(node, &pods, number))?;
    let with_pods = observe("with 100 pods", agent, |_| Ok(()))?;
    let changing = observe("and a new pod each second", agent, |second| add_pod(node, &pods, PODS + second))?;
    Ok(vec![idle, with_pods, changing])
}

/// A pod is a veth with a route.
fn add_pod(node: &Netns, pods: &Netns, number: u32) -> anyhow::Result<()> {
    let name = &format!("pod{number}");
    node.ip(&["link", "add", name, "up", "type", "veth", "peer", "name", name, "netns", pods.name()])?;
    pods.ip(&["link", "set", name, "up"])?;
    node.ip(&["route", "add", &format!("10.244.0.{number}/32"), "dev", name]).map(drop)
}

fn observe(
    situation: &'static str,
    agent: u32,
    each_second: impl Fn(u32) -> anyhow::Result<()>,
) -> anyhow::Result<Usage> {
    std::thread::sleep(SETTLE);
    let (before, began) = (totals(agent)?, Instant::now());
    for second in 0..SECONDS {
        each_second(second)?;
        std::thread::sleep(Duration::from_secs((second + 1).into()).saturating_sub(began.elapsed()));
    }
    let (after, seconds) = (totals(agent)?, began.elapsed().as_secs_f64());
    let status = fs::read_to_string(format!("/proc/{agent}/status"))?;
    let heap = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse::<f64>().ok());
    Ok(Usage {
        situation,
        millicores: 1e3 * (after.0 - before.0).as_secs_f64() / seconds,
        wake_ups_per_second: (after.1 - before.1) / seconds,
        heap_mib: heap.context("the process has no RssAnon")? / 1024.0,
    })
}

/// Returns the process's CPU time, and how often its living threads have been scheduled.
fn totals(process: u32) -> anyhow::Result<(Duration, f64)> {
    let clock = nix::time::ClockId::pid_cpu_clock_id(nix::unistd::Pid::from_raw(process.cast_signed()))?;
    let runs = fs::read_dir(format!("/proc/{process}/task"))?.filter_map(|thread| {
        fs::read_to_string(thread.ok()?.path().join("schedstat"))
            .ok()?
            .split_whitespace()
            .nth(2)?
            .parse::<f64>()
            .ok()
    });
    Ok((clock.now()?.into(), runs.sum()))
}
