//! Reports the match programs that `dns`, `p0f` and `pcap` fields compile to.

use serde::Serialize;
use sluice_plan::match_program::MAX_SIZE;
use sluice_plan::{EntryChecks, MatchProgram, MatchPrograms, ProgramKind};

use crate::output::{Head, print_line, print_table, table};

const INPUTS: &str = "v0, v1 and v2 begin as the offsets of the IP header, the transport header and the end of the IP packet.\n\
                      v3 begins as the length of the frame, and other variables as 0.";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// An upper bound on the eBPF instructions of all programs.
    size: usize,
    limit: usize,
    programs: Vec<Program>,
}

#[derive(Serialize)]
struct Program {
    kind: &'static str,
    rules: usize,
    size: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    instructions: Vec<String>,
}

impl Report {
    /// Returns `None` if no rule has a pattern.
    pub fn of(compiled: &MatchPrograms, with_instructions: bool) -> Option<Report> {
        if compiled.programs.is_empty() {
            return None;
        }
        let mut programs = Vec::new();
        for (index, program) in compiled.programs.iter().enumerate() {
            let runs_program =
                |entry: &&EntryChecks| entry.checks.iter().any(|check| usize::from(check.program) == index);
            let instructions = if with_instructions {
                program.code.instructions.iter().map(ToString::to_string).collect()
            } else {
                Vec::new()
            };
            programs.push(Program {
                kind: kind_name(program),
                rules: compiled.entries.iter().filter(runs_program).count(),
                size: program.code.size(),
                instructions,
            });
        }
        Some(Report { size: compiled.size(), limit: MAX_SIZE, programs })
    }

    pub fn print(&self) -> std::io::Result<()> {
        print_line(format_args!("\nmatch programs: {} of {} instructions", self.size, self.limit))?;
        let mut rows = table(&[
            Head::Number("PROGRAM"),
            Head::Text("KIND"),
            Head::Number("RULES"),
            Head::Number("SIZE"),
        ]);
        for (index, Program { kind, rules, size, .. }) in self.programs.iter().enumerate() {
            rows.add_row([index.to_string(), (*kind).to_owned(), rules.to_string(), size.to_string()]);
        }
        print_table(&rows)?;
        if self.programs.iter().all(|program| program.instructions.is_empty()) {
            return Ok(());
        }
        print_line(format_args!("\n{INPUTS}"))?;
        for (index, program) in self.programs.iter().enumerate() {
            print_line(format_args!("\nprogram {index} ({}):", program.kind))?;
            for (position, instruction) in program.instructions.iter().enumerate() {
                print_line(format_args!("{position:>4}: {instruction}"))?;
            }
        }
        Ok(())
    }
}

fn kind_name(program: &MatchProgram) -> &'static str {
    match program.kind {
        ProgramKind::Dns => "dns",
        ProgramKind::P0f => "p0f",
        ProgramKind::Pcap => "pcap",
        ProgramKind::Queues => "queues",
    }
}
