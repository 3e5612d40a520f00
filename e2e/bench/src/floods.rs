//! Measures how soon three live nodes drop each flood, how much of it they drop, and what the clients lose. Also
//! measures what legitimate surges lose.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Serialize;
use sluice_e2e::harness::fleet::Options;
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::surge::{SURGE_RATE, SURGES, Surge};
use sluice_e2e::protection::workload::{WORKLOADS, Workload};
use sluice_e2e::protection::{FLOOD_RATE, FLOODS, PATIENCE, SERVER, Site, protection};
use sluice_frames::floods::Flood;
use sluice_testkit::process::eventually;

use super::median;
use super::report::Table;

/// Each of the three nodes gets ten times the threshold. At [`FLOOD_RATE`], it gets twice the threshold.
pub const LARGE_RATE: u64 = 5 * FLOOD_RATE;
/// How long a flood and the clients are checked once every node drops the flood.
const OBSERVED: Duration = Duration::from_secs(4);
/// The changing flood keeps each of these for ten seconds.
const PHASES: [(&str, Flood); 3] =
    [("SSDP", Flood::Ssdp), ("SYN", Flood::Syn), ("random UDP", Flood::RandomUdp)];
const PHASE: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize)]
pub struct FloodFigures {
    pub flood: String,
    /// From the start of the flood until every node drops it.
    pub seconds: f64,
    pub share_dropped: f64,
    pub requests: usize,
    pub requests_lost: usize,
}

#[derive(Debug, Serialize)]
pub struct SurgeFigures {
    pub surge: &'static str,
    pub packets: u64,
    pub packets_lost: u64,
    /// Mitigations of any phase.
    pub reports: usize,
    /// Those that call the surge an attack, and so raise an alert.
    pub attacks: usize,
}

/// Counts the mitigations that a surge has added to the `earlier` ones, and logs them.
fn surge_figures(
    site: &Site,
    surge: &'static str,
    earlier: usize,
    packets: u64,
    packets_lost: u64,
) -> anyhow::Result<SurgeFigures> {
    let reports = site.mitigations()?.split_off(earlier);
    for (name, status) in &reports {
        eprintln!("  {name}: {}", status.message.as_deref().unwrap_or(&status.vector));
    }
    let attacks = reports.iter().filter(|(_, status)| status.attack.is_some()).count();
    Ok(SurgeFigures { surge, packets, packets_lost, reports: reports.len(), attacks })
}

pub fn measure_surges() -> anyhow::Result<Vec<SurgeFigures>> {
    let directory = tempfile::tempdir()?;
    let files = [("protection.yaml", &*protection(&["holdDown: 1s"]))];
    let site = Site::start(Options::unique("bs", 1, directory.path()), &files)?;
    let measure = |surge: Surge| {
        eprintln!("surge: {}", surge.name);
        let earlier = site.mitigations()?.len();
        let surging = surge.start(&site.fleet)?;
        std::thread::sleep(PHASE);
        let (packets, packets_lost) = surging.finish();
        site.wait_until_all_ended()?;
        surge_figures(&site, surge.name, earlier, packets, packets_lost)
    };
    let generated = SURGES.into_iter().map(measure);
    generated.chain(WORKLOADS.into_iter().map(|workload| measure_workload(&site, workload))).collect()
}

/// Takes the packets and the losses from the node's counters, because each program reports in its own way.
fn measure_workload(site: &Site, workload: Workload) -> anyhow::Result<SurgeFigures> {
    eprintln!("surge: {}", workload.name);
    let totals = || -> anyhow::Result<(u64, u64, usize)> {
        let link = site.fleet.hub.ip(&["-json", "-stats", "link", "show", "to-edge-1"])?;
        let sent = serde_json::from_str::<serde_json::Value>(&link)?[0]["stats64"]["tx"]["packets"].as_u64();
        let mitigations = site.mitigations()?;
        let dropped =
            mitigations.iter().filter_map(|(_, status)| Some(status.dropped.as_ref()?.packets)).sum();
        Ok((sent.context("no packet counter")?, dropped, mitigations.len()))
    };
    let before = totals()?;
    workload.run(&site.fleet, PHASE)?;
    site.wait_until_all_ended()?;
    let after = totals()?;
    let packets = after.0 - before.0;
    ensure!(packets > SURGE_RATE / 2 * PHASE.as_secs(), "{}: only {packets} packets", workload.name);
    surge_figures(site, workload.name, before.2, packets, after.1 - before.1)
}

pub fn surge_table(surges: &[SurgeFigures]) -> Table {
    let row = |SurgeFigures { surge, packets, packets_lost, reports, attacks }: &SurgeFigures| {
        vec![
            (*surge).to_owned(),
            format!("{packets_lost} of {packets}"),
            reports.to_string(),
            attacks.to_string(),
        ]
    };
    let heads = vec!["surge", "packets lost", "mitigations", "of those, reported as attacks"];
    Table { heads, rows: surges.iter().map(row).collect() }
}

/// `rate` is the number of packets per second over all three nodes.
pub fn measure(rate: u64) -> anyhow::Result<Vec<FloodFigures>> {
    let directory = tempfile::tempdir()?;
    let files = [("protection.yaml", &*protection(&["holdDown: 1s"]))];
    let site = Site::start(Options::unique("bf", 3, directory.path()), &files)?;
    // Otherwise the hub's veths discard the challenges, and each TCP client waits a second for its retry.
    site.fleet.route_between_edges()?;
    let mut figures = Vec::new();
    for (name, flood, target) in FLOODS {
        figures.push(one(&site, name, flood, target, rate, |_| OBSERVED)?);
        site.wait_until_all_ended()?;
    }
    for (name, flood) in PHASES {
        let rest = |elapsed| PHASE.saturating_sub(elapsed);
        figures.push(one(&site, &format!("changing every 10 s: {name}"), flood, SERVER, rate, rest)?);
    }
    Ok(figures)
}

/// Measures the defences that the nodes arm by themselves.
pub fn measure_without_operator() -> anyhow::Result<Vec<FloodFigures>> {
    let directory = tempfile::tempdir()?;
    let files = [("protection.yaml", &*protection(&["holdDown: 1s"]))];
    let mut site = Site::start(Options::unique("bn", 3, directory.path()), &files)?;
    site.fleet.route_between_edges()?;
    site.fleet.operator = None;
    // These floods have a pattern that only the leader finds.
    let has_defence = |flood: &Flood| !matches!(flood, Flood::RandomSubdomains | Flood::ThreeAtOnce);
    let measure = |(name, flood, target)| {
        let figures = one(&site, name, flood, target, FLOOD_RATE, |_| OBSERVED);
        // The rule outlasts `holdDown` while its measured rate decays.
        std::thread::sleep(OBSERVED);
        figures
    };
    FLOODS.into_iter().filter(|(_, flood, _)| has_defence(flood)).map(measure).collect()
}

/// `rest` returns how long the flood continues, given how long it has run when every node drops it.
fn one(
    site: &Site,
    name: &str,
    flood: Flood,
    target: IpAddr,
    rate: u64,
    rest: impl Fn(Duration) -> Duration,
) -> anyhow::Result<FloodFigures> {
    eprintln!("flood: {name}");
    let started = Instant::now();
    let mut flooding = Flooding::of_rate(&site.fleet, flood, target, rate)?;
    let outcome =
        eventually(PATIENCE, || Ok(flooding.outcome())).with_context(|| format!("{name} is not dropped"))?;
    std::thread::sleep(rest(started.elapsed()));
    let requests = site.clients.since(outcome.dropped_since);
    Ok(FloodFigures {
        flood: name.to_owned(),
        seconds: outcome.took.as_secs_f64(),
        share_dropped: flooding.share_dropped(outcome.dropped_since),
        requests: requests.sent,
        requests_lost: requests.failures.len(),
    })
}

pub fn table(title: &'static str, floods: &[FloodFigures]) -> Table {
    let row = |figures: &FloodFigures| {
        vec![
            figures.flood.clone(),
            format!("{:.2}", figures.seconds),
            format!("{:.1} %", figures.share_dropped * 100.0),
            format!("{} of {}", figures.requests_lost, figures.requests),
        ]
    };
    let summary = FloodFigures {
        flood: "median, and total requests".to_owned(),
        seconds: median(floods.iter().map(|figures| figures.seconds)),
        share_dropped: median(floods.iter().map(|figures| figures.share_dropped)),
        requests: floods.iter().map(|figures| figures.requests).sum(),
        requests_lost: floods.iter().map(|figures| figures.requests_lost).sum(),
    };
    let heads = vec![title, "seconds until every node drops it", "dropped from then on", "requests lost"];
    Table { heads, rows: floods.iter().chain([&summary]).map(row).collect() }
}
