//! Measures the packets that an attacker would choose, on nodes whose agents and operator keep running.
//!
//! Each row is a multiple of a plain challenged SYN in the same round. The floods of the measurement keep the rules armed.

mod cases;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Serialize;

use super::site::{Leader, MANY_RULES, Site, VERY_MANY_RULES, Variant};
use super::timing::Ratio;
use crate::median;
use crate::report::Table;
use cases::Case;

pub const ROUNDS: usize = 7;
/// The multiple of a plain challenged SYN that no TCP segment should exceed.
const MAX_COST: f64 = 1.5;
const MAX_WATCHING: f64 = 1.2;
const ARMING_TIME: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize)]
pub struct Row {
    pub packet: &'static str,
    pub nanoseconds: f64,
    /// The cost as a multiple of a plain challenged SYN.
    pub cost: Ratio,
    pub target: Option<f64>,
    /// The cost while `top` runs, as a multiple of the cost without it.
    pub watched: Option<Ratio>,
    /// The cost as a multiple of that in the other build.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_other_build: Option<Ratio>,
    /// The same while `top` runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watched_to_other_build: Option<Ratio>,
}

/// A case, the sites that get its packets, and the cost at each site in each round.
struct Measurement<'a> {
    case: &'a Case,
    sites: Vec<(&'a Site, Vec<f64>)>,
}

/// Measures the first case, and those whose name has this word. `other_build` is a directory with programs to compare with.
pub fn measure(rounds: usize, word: &str, other_build: Option<&Path>) -> anyhow::Result<Vec<Row>> {
    let mut sites = Vec::new();
    for (rules, is_watched) in [(0, false), (0, true), (MANY_RULES, false), (VERY_MANY_RULES, false)] {
        let variant = Variant { rules, has_firewall: false, leader: Leader::Starved, is_watched };
        sites.push(Site::start(variant, None)?);
        if other_build.is_some() {
            sites.push(Site::start(variant, other_build)?);
        }
    }
    let mut cases = cases::all();
    let reference = cases[0].name;
    cases.retain(|case| case.name == reference || case.name.contains(word));
    let mut measurements: Vec<Measurement> =
        cases.iter().map(|case| Measurement::new(case, &sites)).collect();
    for measurement in &measurements {
        measurement.arm()?;
    }
    for round in 1..=rounds {
        eprintln!("worst case: round {round} of {rounds}");
        for measurement in &mut measurements {
            measurement.add_round()?;
        }
    }
    for site in &sites {
        site.check_that_top_shows_sources()?;
    }
    let plain_syn = measurements[0].costs();
    Ok(measurements.iter().map(|measurement| measurement.row(plain_syn)).collect())
}

impl<'a> Measurement<'a> {
    fn new(case: &'a Case, sites: &'a [Site]) -> Measurement<'a> {
        let own_sites = sites.iter().filter(|site| site.variant.rules == case.rules);
        Measurement { case, sites: own_sites.map(|site| (site, Vec::new())).collect() }
    }

    /// Floods each site until it defends itself.
    fn arm(&self) -> anyhow::Result<()> {
        for (site, _) in &self.sites {
            let began = Instant::now();
            while let Some(problem) = self.case.flood(site)? {
                ensure!(began.elapsed() < ARMING_TIME, problem);
            }
        }
        Ok(())
    }

    fn add_round(&mut self) -> anyhow::Result<()> {
        for (site, costs) in &mut self.sites {
            costs.push(self.case.cost(site)?);
        }
        Ok(())
    }

    fn costs(&self) -> &[f64] {
        &self.sites[0].1
    }

    /// Returns the costs at the first site that `is_wanted` accepts.
    fn costs_at(&self, is_wanted: impl Fn(&Site) -> bool) -> Option<&[f64]> {
        let (_, costs) = self.sites.iter().find(|(site, _)| is_wanted(site))?;
        Some(costs)
    }

    fn to_other_build(&self, is_watched: bool) -> Option<Ratio> {
        let own = self.costs_at(|site| site.variant.is_watched == is_watched && !site.is_other_build)?;
        let other = self.costs_at(|site| site.variant.is_watched == is_watched && site.is_other_build)?;
        Some(Ratio::of(own, other))
    }

    fn row(&self, plain_syn: &[f64]) -> Row {
        let watched = self.costs_at(|site| site.variant.is_watched && !site.is_other_build);
        Row {
            packet: self.case.name,
            nanoseconds: median(self.costs().iter().copied()),
            cost: Ratio::of(self.costs(), plain_syn),
            target: self.case.is_tcp.then_some(MAX_COST),
            watched: watched.map(|costs| Ratio::of(costs, self.costs())),
            to_other_build: self.to_other_build(false),
            watched_to_other_build: self.to_other_build(true),
        }
    }
}

pub fn table(rows: &[Row]) -> Table {
    let cells = |row: &Row| {
        vec![
            row.packet.to_owned(),
            format!("{:.0}", row.nanoseconds),
            row.cost.against(row.target),
            row.watched.map_or(String::new(), |ratio| ratio.against(Some(MAX_WATCHING))),
        ]
    };
    Table {
        heads: vec!["packet, with the operator connected", "ns", "× plain SYN", "with `top` / without"],
        rows: rows.iter().map(cells).collect(),
    }
}

pub fn comparison_table(rows: &[Row]) -> Table {
    let cell = |ratio: Option<Ratio>| ratio.map_or(String::new(), |ratio| ratio.against(None));
    let cells =
        |row: &Row| vec![row.packet.to_owned(), cell(row.to_other_build), cell(row.watched_to_other_build)];
    Table {
        heads: vec!["packet", "this build / the other", "the same with `top`"],
        rows: rows.iter().map(cells).collect(),
    }
}
