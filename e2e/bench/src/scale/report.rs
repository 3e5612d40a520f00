//! Reports the scale results as a table with their targets and as propagation curves.

mod chart;

use std::path::Path;

use serde::Serialize;

use super::curve::Curve;
use crate::report::{Table, machine, replace_measured};

const PAGE: &str = "scaling.md";
const CHART: &str = "scale.svg";
const DATA: &str = "scale.csv";
const MARKS: (&str, &str) =
    ("<!-- scale: from here on written by `make bench-scale` -->\n", "<!-- scale: to here -->\n");

#[derive(Debug, Serialize)]
pub struct Report {
    pub kernel: String,
    pub machine: String,
    pub load: f64,
    pub stages: Vec<Stage>,
    pub full: Option<Full>,
    /// Seconds for the largest fleet's TLS handshakes alone, without an operator.
    pub handshakes: Option<f64>,
    /// Seconds from killing the leader until the first and the last agent have the next edit.
    pub leader: Option<(f64, f64)>,
}

/// The results for one fleet size.
#[derive(Debug, Serialize)]
pub struct Stage {
    pub agents: usize,
    /// Agents start without a plan or a certificate.
    pub join: Curve,
    pub join_cpu: f64,
    /// Agents start with only a certificate.
    pub cold: Curve,
    pub cold_cpu: f64,
    /// The operator is killed and restarts, with unchanged policies.
    pub restart: Curve,
    /// All agents restart, with unchanged policies.
    pub reconnect: Curve,
    /// The most bytes that any agent received and sent while reconnecting.
    pub reconnect_bytes: (u64, u64),
    /// How often the operator committed plans while the agents reconnected.
    pub replanned: usize,
    pub cpu_percent: f64,
    pub steady_writes: usize,
    /// The edit with the median 99th percentile.
    pub edit: Curve,
    /// The most bytes that any agent received per edit.
    pub edit_bytes: u64,
    pub edit_writes: usize,
    pub rss_mib: f64,
    pub peak_mib: f64,
}

/// The results for the largest fleet with many policies and a large address set.
#[derive(Debug, Serialize)]
pub struct Full {
    pub policies: usize,
    pub rss_mib: f64,
    pub peak_mib: f64,
    pub edit: Curve,
    pub set_prefixes: usize,
    pub set: Curve,
    pub set_bytes: u64,
    pub set_cpu: f64,
    pub set_rss_mib: f64,
}

/// A measurement and its target.
struct Row {
    figure: String,
    found: String,
    target: &'static str,
    is_met: bool,
}

impl Row {
    fn new(figure: impl Into<String>, found: String, target: &'static str, is_met: bool) -> Row {
        Row { figure: figure.into(), found, target, is_met }
    }
}

impl Report {
    pub fn new() -> anyhow::Result<Report> {
        let load = std::fs::read_to_string("/proc/loadavg")?;
        Ok(Report {
            kernel: crate::report::kernel()?,
            machine: machine(),
            load: load.split(' ').next().unwrap_or_default().parse()?,
            stages: Vec::new(),
            full: None,
            handshakes: None,
            leader: None,
        })
    }

    fn rows(&self) -> Vec<Row> {
        let mut rows = self.stages.last().map_or_default(Stage::rows);
        rows.extend(self.full.iter().flat_map(Full::rows));
        rows.extend(self.handshakes.map(|seconds| {
            let figure = "of a cold start, the agents' TLS handshakes alone";
            Row::new(figure, format!("{seconds:.2} s"), "", true)
        }));
        rows.extend(self.leader.map(|(first, last)| {
            Row::new(
                "leader killed → next edit on the first agent / on all",
                format!("{first:.2} s / {last:.2} s"),
                "< 4 s",
                first < 4.0,
            )
        }));
        rows
    }

    fn targets(&self) -> Table {
        let row = |row: Row| {
            let target = if row.is_met { row.target.to_owned() } else { format!("{} missed", row.target) };
            vec![row.figure, row.found, target]
        };
        Table {
            heads: vec!["measurement", "result", "target"],
            rows: self.rows().into_iter().map(row).collect(),
        }
    }

    fn growth(&self) -> Table {
        Table {
            heads: vec![
                "agents",
                "join, p99",
                "cold start, p99",
                "operator restarts, p99",
                "edit to 99 %",
                "to all",
                "memory",
                "peak",
                "CPU for joining",
                "CPU, steady",
            ],
            rows: self.stages.iter().map(Stage::cells).collect(),
        }
    }

    fn heading(&self) -> String {
        format!(
            "{}, Linux {}, {}. Load {:.1} at the start. Memory and CPU are the operator's.",
            crate::report::build(),
            self.kernel,
            self.machine,
            self.load
        )
    }

    pub fn print(&self) {
        println!("{}\n{}\n\n{}", self.heading(), self.targets().aligned(), self.growth().aligned());
    }

    /// Returns the generated part of docs/performance/scaling.md, which omits the targets.
    pub fn markdown(&self) -> String {
        let rows = self.rows().into_iter().map(|row| vec![row.figure, row.found]).collect();
        let results = Table { heads: vec!["measurement", "result"], rows }.markdown();
        format!("{}\n\n{results}\n[{DATA}]({DATA}) has the results for each fleet size.\n", self.heading())
    }

    pub fn write(&self, documentation: &Path) -> anyhow::Result<()> {
        let measured = format!("![Edit propagation]({CHART})\n\n{}", self.markdown());
        replace_measured(&documentation.join(PAGE), MARKS, &measured)?;
        std::fs::write(documentation.join(DATA), self.growth().csv())?;
        Ok(std::fs::write(documentation.join(CHART), chart::draw(&self.stages))?)
    }
}

impl Stage {
    fn rows(&self) -> Vec<Row> {
        let agents = self.agents;
        let seconds = |curve: &Curve| format!("{:.2} s", curve.until(0.99));
        let within = |curve: &Curve, target: f64| curve.until(0.99) <= target;
        let (edit, restart, (to, from)) = (&self.edit, &self.restart, self.reconnect_bytes);
        vec![
            Row::new(
                format!("{agents} agents with certificates: cold start, all programmed, p99; operator CPU"),
                format!("{}; {:.2} s", seconds(&self.cold), self.cold_cpu),
                "≤ 5 s",
                within(&self.cold, 5.0),
            ),
            Row::new(
                format!("without certificates: {agents} join"),
                seconds(&self.join),
                "≤ 5 s",
                within(&self.join, 5.0),
            ),
            Row::new(
                "one edit → 99 % / 100 % programmed; bytes per agent",
                format!("{:.2} s / {:.2} s; {} B", edit.until(0.99), edit.last(), self.edit_bytes),
                "≤ 1 s / ≤ 2 s",
                within(edit, 1.0) && edit.last() <= 2.0,
            ),
            Row::new("operator restart: p99 of agents, from its start", seconds(restart), "", true),
            Row::new(
                format!(
                    "{agents} reconnect, nothing changed: p99; maximum bytes to and from an agent; plans encoded"
                ),
                format!("{}; {} B, {} B; {}", seconds(&self.reconnect), to, from, self.replanned),
                "< 200 B; 0",
                to < 200 && self.replanned == 0,
            ),
            Row::new("API writes for one edit", self.edit_writes.to_string(), "≤ 3", self.edit_writes <= 3),
            Row::new(
                "steady state: CPU of the leader; API writes",
                format!("{:.1} %; {}", self.cpu_percent, self.steady_writes),
                "< 2 %; 0",
                self.cpu_percent < 2.0 && self.steady_writes == 0,
            ),
        ]
    }

    fn cells(&self) -> Vec<String> {
        let seconds = |seconds: f64| format!("{seconds:.2} s");
        let p99 = |curve: &Curve| seconds(curve.until(0.99));
        vec![
            self.agents.to_string(),
            p99(&self.join),
            p99(&self.cold),
            p99(&self.restart),
            p99(&self.edit),
            seconds(self.edit.last()),
            format!("{:.0} MiB", self.rss_mib),
            format!("{:.0} MiB", self.peak_mib),
            seconds(self.join_cpu),
            format!("{:.1} %", self.cpu_percent),
        ]
    }
}

impl Full {
    fn rows(&self) -> Vec<Row> {
        let (policies, prefixes) = (self.policies, self.set_prefixes);
        vec![
            Row::new(
                format!("operator memory with {policies} policies; peak"),
                format!("{:.0} MiB; {:.0} MiB", self.rss_mib, self.peak_mib),
                "< 300 MiB",
                self.rss_mib < 300.0,
            ),
            Row::new(
                format!("one edit → 99 % / 100 % programmed, with {policies} policies"),
                format!("{:.2} s / {:.2} s", self.edit.until(0.99), self.edit.last()),
                "",
                true,
            ),
            Row::new(
                format!("one prefix added to {prefixes}: bytes per agent; to 99 %; operator CPU"),
                format!(
                    "{:.1} KiB; {:.2} s; {:.2} s",
                    self.set_bytes as f64 / 1024.0,
                    self.set.until(0.99),
                    self.set_cpu
                ),
                "< 64 KiB; ≤ 1 s",
                self.set_bytes < 64 << 10 && self.set.until(0.99) <= 1.0,
            ),
            Row::new("operator memory with that set", format!("{:.0} MiB", self.set_rss_mib), "", true),
        ]
    }
}
