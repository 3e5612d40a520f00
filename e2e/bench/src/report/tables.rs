//! Renders the benchmark report as aligned terminal tables, or as Markdown and CSV for the documentation.

use comfy_table::{CellAlignment, ContentArrangement, presets};

use super::{CableRow, Cables, Comparison, Outcome, Report, Row, Spread, Target};
use crate::end_to_end::Source;
use crate::sets::SetTimes;

/// Below this load average, the machine counts as idle.
const QUIET: f64 = 1.5;

/// The first column holds names and is left-aligned. The others hold numbers and are right-aligned.
pub struct Table {
    pub heads: Vec<&'static str>,
    pub rows: Vec<Vec<String>>,
}

impl Report {
    pub fn print(&self) {
        println!("Linux {}, {}\n{}\n", self.kernel, self.machine, self.circumstances());
        let raw = self.raw_tables().map(|(_, table)| table);
        for table in [self.armed(), self.comparisons(), self.against_former()]
            .into_iter()
            .chain(raw)
            .chain(self.updates())
        {
            println!("{}\n", table.aligned());
        }
        self.missing().for_each(|line| println!("{line}"));
    }

    /// Returns the generated part of docs/performance/benchmarks.md.
    pub fn markdown(&self) -> String {
        let mut text = format!(
            "{}, Linux {}, {}. {}\n",
            super::build(),
            self.kernel,
            self.machine,
            self.circumstances()
        );
        let tables = [self.armed(), self.comparisons(), self.edge()].into_iter().chain(self.updates());
        tables.for_each(|table| text += &format!("\n{}", table.markdown()));
        self.missing().for_each(|line| text += &format!("\n{line}\n"));
        text
    }

    fn circumstances(&self) -> String {
        let Report { load, rounds, .. } = self;
        let quiet = if *load < QUIET { "" } else { ", so the machine was shared" };
        let against_itself = |same: &Spread| format!("{:.3} to {:.3} against itself", same.least, same.most);
        let programs = format!(
            "Load {load:.1} at the start{quiet}. Programs: {} of {} processes, {rounds} rounds each; the empty program takes \
             {:.1} ns and is {}.",
            self.processes,
            self.started,
            self.empty_ns,
            against_itself(&self.same)
        );
        let wire = &self.wire;
        let source = match wire.source {
            Source::LiveFrames => "live frames",
            Source::PacketSocket => "a packet socket, whose cost is included",
        };
        format!(
            "{programs} End to end, with {source}: {} of {} processes; the empty program's frame takes {:.0} ns and is {}; {} samples lost \
             frames.",
            wire.processes,
            self.started,
            wire.drop_ns,
            against_itself(&wire.same),
            wire.lossy
        )
    }

    /// Returns the tables with every row and its target, each with the name of its data file.
    pub(super) fn raw_tables(&self) -> [(&'static str, Table); 3] {
        [
            ("packets.csv", self.packets()),
            ("end-to-end.csv", end_to_end(&self.wire)),
            ("programs.csv", self.programs()),
        ]
    }

    fn armed(&self) -> Table {
        let cost = |name: String| {
            let row = self.packets.iter().find(|row| row.label.name == name);
            row.map_or(String::new(), |row| format!("{:.1}", row.total.median))
        };
        let packets =
            self.packets.iter().filter_map(|row| Some((row.label.name.strip_prefix("armed, ")?, row)));
        let rows = packets.map(|(packet, row)| {
            let variants = ["", " 16 times", " beside a balancer", " for IPv6"]
                .map(|variant| cost(format!("armed{variant}, {packet}")));
            [packet.to_owned()]
                .into_iter()
                .chain(variants)
                .chain([row.target.map_or_default(|target| target.describe())])
                .collect()
        });
        Table {
            heads: vec![
                "packet under armed rules",
                "1 rule",
                "16 rules",
                "with a balancer",
                "IPv6",
                "target",
            ],
            rows: rows.collect(),
        }
    }

    fn edge(&self) -> Table {
        let rows = self.packets.iter().filter(|row| row.label.name.starts_with("edge"));
        let row = |Row { label, total, .. }: &Row| {
            vec![label.name.clone(), format!("{:.2}", total.median), format!("±{:.2}", total.error())]
        };
        Table { heads: vec!["packet", "× empty", "error"], rows: rows.map(row).collect() }
    }

    fn comparisons(&self) -> Table {
        Table {
            heads: vec!["comparison", "ratio", "error", "result"],
            rows: self.comparisons.iter().map(compared).collect(),
        }
    }

    /// Lists the rows that differ from the previous release.
    fn against_former(&self) -> Table {
        let is_listed =
            |row: &&Row| row.of_former.as_ref().is_some_and(|found| found.outcome != Outcome::Tie);
        let rows = self.packets.iter().filter(is_listed).flat_map(|row| &row.of_former);
        Table {
            heads: vec!["packet", "share of the previous release's cost", "error", "result"],
            rows: rows.map(compared).collect(),
        }
    }

    fn packets(&self) -> Table {
        let row = |row: &Row| {
            vec![
                row.label.name.clone(),
                format!("{:.2}", row.total.median),
                format!("±{:.2}", row.total.error()),
                row.target.as_ref().map_or_default(Target::describe),
                format!("{:.2}", row.net.median),
            ]
        };
        Table {
            heads: vec!["packet", "× empty", "error", "target", "without wrapper"],
            rows: self.packets.iter().map(row).collect(),
        }
    }

    fn programs(&self) -> Table {
        let row = |facts: &crate::programs::Facts| {
            vec![
                facts.name.clone(),
                facts.instructions.to_string(),
                format!("{} B", facts.jited),
                facts.verified.to_string(),
            ]
        };
        Table {
            heads: vec!["program", "instructions", "machine code", "verified instructions"],
            rows: self.programs.iter().map(row).collect(),
        }
    }

    /// Returns `None` if the run measured no update.
    fn updates(&self) -> Option<Table> {
        let edits = self.edits.iter().flat_map(|edits| {
            let (count, nodes) = (edits.edits, edits.nodes);
            [
                (format!("edit until {nodes} nodes confirm it, median of {count}"), edits.median_ms),
                ("the slowest of those edits".to_owned(), edits.slowest_ms),
                ("edit that changes the match fields, median".to_owned(), edits.new_features_ms),
            ]
        });
        let steps = edits.chain(self.sets.iter().flat_map(SetTimes::steps));
        let rows: Vec<_> = steps.map(|(step, ms)| vec![step, format!("{ms:.0}")]).collect();
        (!rows.is_empty()).then(|| Table { heads: vec!["update", "ms"], rows })
    }

    fn missing(&self) -> impl Iterator<Item = String> {
        self.missing.iter().map(|missing| format!("MISSING: {missing}."))
    }
}

fn compared(Comparison { name, ratio, error, outcome }: &Comparison) -> Vec<String> {
    let result = match outcome {
        Outcome::Lower => "cheaper",
        Outcome::Tie => "tie",
        Outcome::Higher => "costlier",
    };
    vec![name.clone(), format!("{ratio:.2}"), format!("±{error:.2}"), result.to_owned()]
}

fn end_to_end(cables: &Cables) -> Table {
    let row = |row: &CableRow| {
        let shown = row.passes.unwrap_or(row.drops);
        vec![
            row.label.name.clone(),
            format!("{:.2}", row.drops.median),
            row.passes.map_or(String::new(), |passes| format!("{:.2}", passes.median)),
            format!("±{:.2}", shown.error()),
            row.target.as_ref().map_or_default(Target::describe),
        ]
    };
    Table {
        heads: vec!["end to end", "× empty drop", "× empty pass", "error", "target"],
        rows: cables.rows.iter().map(row).collect(),
    }
}

impl Table {
    pub fn aligned(&self) -> comfy_table::Table {
        let mut table = comfy_table::Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled)
            .set_header(self.heads.iter().map(|head| head.to_uppercase()));
        self.rows.iter().for_each(|row| _ = table.add_row(row));
        let columns = table.column_iter_mut().skip(1);
        columns.for_each(|column| column.set_cell_alignment(CellAlignment::Right));
        table
    }

    pub fn markdown(&self) -> String {
        let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
        let heads: Vec<String> = self.heads.iter().map(|head| (*head).to_owned()).collect();
        let mut text = line(&heads) + "|---" + &"|---:".repeat(heads.len() - 1) + "|\n";
        self.rows.iter().for_each(|row| text += &line(row));
        text
    }

    pub fn csv(&self) -> String {
        let field = |cell: &str| {
            if cell.contains([',', '"']) {
                format!("\"{}\"", cell.replace('"', "\"\""))
            } else {
                cell.to_owned()
            }
        };
        let heads: Vec<String> = self.heads.iter().map(|head| field(head)).collect();
        let rows = self.rows.iter().map(|row| row.iter().map(|cell| field(cell)).collect());
        std::iter::once(heads).chain(rows).map(|fields: Vec<String>| fields.join(",") + "\n").collect()
    }
}
