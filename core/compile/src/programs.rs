//! Compiles the `dns`, `p0f`, `pcap` and `queues` matches of a node's entries to match programs.

use std::ops::RangeInclusive;

use sluice_abi::MAX_CHECKED_RULES;
use sluice_pattern::{MAX_MATCHES, classic, dns, p0f};
use sluice_plan::match_program::{Builder, MAX_SIZE, Program, Relation, Var};
use sluice_plan::{Check, EntryChecks, MatchProgram, MatchPrograms, ProgramKind};
use sluice_policy::Patterns;
use sluice_policy::pattern::{DnsMatch, P0fSignature, PcapFilter};

use crate::error::CompileError;
use crate::flatten::Flat;

/// # Errors
/// Names the first filter with which the node exceeds a limit.
pub fn programs(flat: &Flat) -> Result<MatchPrograms, CompileError> {
    let all = flat.rules().map(|(entry, rule)| (entry, &rule.matches.patterns));
    let checked: Vec<(usize, &Patterns)> = all.filter(|(_, patterns)| patterns.has_programs()).collect();
    compile(flat, &checked).map_err(|error| first_error(flat, &checked).unwrap_or(error))
}

/// Returns the error of the first filter that exceeds a limit. It compiles the first filter, then the first two, and so on.
fn first_error(flat: &Flat, checked: &[(usize, &Patterns)]) -> Option<CompileError> {
    let entries_up_to = |end: u16| checked.partition_point(|(entry, _)| *entry < end.into());
    let mut ends: Vec<usize> = flat.parts.iter().map(|part| entries_up_to(part.end)).collect();
    ends.dedup();
    ends.into_iter().find_map(|end| compile(flat, &checked[..end]).err())
}

/// An error names the filter of the last entry.
fn compile(flat: &Flat, checked: &[(usize, &Patterns)]) -> Result<MatchPrograms, CompileError> {
    let Some(&(last, _)) = checked.last() else { return Ok(MatchPrograms::default()) };
    let check_limit = |what, total, limit, fix| {
        if total > limit {
            return Err(CompileError::TooManyPrograms { object: flat.object(last), what, total, limit, fix });
        }
        Ok(())
    };
    // A split rule counts once, because a packet matches at most one of its entries.
    let rule_of = |entry: usize| (flat.entries[entry].filter, flat.entries[entry].rule);
    let rules = checked.chunk_by(|(previous, _), (next, _)| rule_of(*previous) == rule_of(*next)).count();
    check_limit(
        "rules with dns, p0f, pcap or queues",
        rules,
        MAX_CHECKED_RULES,
        "merge rules that have the same action",
    )?;
    let mut distinct = Distinct::default();
    let entries = checked
        .iter()
        .map(|(entry, patterns)| EntryChecks { entry: *entry as u16, checks: distinct.add(patterns) });
    let entries = entries.collect();
    check_limit("distinct dns matches", distinct.dns.len(), MAX_MATCHES, "list several names in one rule")?;
    check_limit(
        "distinct p0f matches",
        distinct.p0f.len(),
        MAX_MATCHES,
        "list several signatures in one rule",
    )?;
    let programs = distinct
        .compile()
        .map_err(|problem| CompileError::Untranslatable { object: flat.object(last), problem })?;
    let compiled = MatchPrograms { programs, entries };
    let fix = "use fewer patterns, or fewer names with ?, an inner * or a trailing **";
    check_limit("pattern instructions", compiled.size(), MAX_SIZE, fix)?;
    Ok(compiled)
}

/// A `pcap` or `queues` match has a program of its own, which reports the match in its lowest bit.
const ONLY_BIT: usize = 0;

#[derive(Clone, Copy, PartialEq)]
enum Source<'a> {
    Dns,
    P0f,
    Pcap(&'a PcapFilter),
    Queues(&'a [RangeInclusive<u16>]),
}

/// The programs and the matches within them, in the order of their first use.
#[derive(Default)]
struct Distinct<'a> {
    programs: Vec<Source<'a>>,
    dns: Vec<&'a DnsMatch>,
    p0f: Vec<&'a [P0fSignature]>,
}

impl<'a> Distinct<'a> {
    /// Registers the programs of one entry, and returns its checks.
    fn add(&mut self, patterns: &'a Patterns) -> Vec<Check> {
        let Patterns { dns, p0f, pcap, queues, connection: _ } = patterns;
        let mut checks = Vec::new();
        if !queues.is_empty() {
            checks.push(self.intern_check(Source::Queues(queues), ONLY_BIT));
        }
        if let Some(pcap) = pcap {
            checks.push(self.intern_check(Source::Pcap(pcap), ONLY_BIT));
        }
        if let Some(dns) = dns {
            let bit = intern(&mut self.dns, dns);
            checks.push(self.intern_check(Source::Dns, bit));
        }
        if !p0f.is_empty() {
            let bit = intern(&mut self.p0f, p0f);
            checks.push(self.intern_check(Source::P0f, bit));
        }
        checks
    }

    /// Registers the program if it is new, and returns the check of one bit of its result.
    fn intern_check(&mut self, source: Source<'a>, bit: usize) -> Check {
        let program = intern(&mut self.programs, source) as u16;
        // The caller rejects more matches than there are bits.
        Check { program, bits: 1 << (bit % MAX_MATCHES) }
    }

    fn compile(&self) -> Result<Vec<MatchProgram>, String> {
        let program = |source: &Source| {
            Ok(match source {
                Source::Dns => MatchProgram { kind: ProgramKind::Dns, code: dns::compile(&self.dns) },
                Source::P0f => MatchProgram { kind: ProgramKind::P0f, code: p0f::compile(&self.p0f) },
                Source::Queues(ranges) => MatchProgram { kind: ProgramKind::Queues, code: queues(ranges) },
                Source::Pcap(filter) => {
                    MatchProgram { kind: ProgramKind::Pcap, code: classic::translate(&filter.instructions)? }
                }
            })
        };
        self.programs.iter().map(program).collect()
    }
}

/// Returns a program whose result is 1 if the receive queue is in one of the ranges.
fn queues(ranges: &[RangeInclusive<u16>]) -> Program {
    const QUEUE: Var = Var(0);
    let mut code = Builder::default();
    for range in ranges {
        let next = code.label();
        code.jump_if(QUEUE, Relation::Below, u64::from(*range.start()), next);
        code.jump_if(QUEUE, Relation::Above, u64::from(*range.end()), next);
        code.exit(1);
        code.bind(next);
    }
    code.exit(0);
    code.finish()
}

/// Returns the position of an item, which it appends if it is new.
fn intern<T: PartialEq>(items: &mut Vec<T>, item: T) -> usize {
    if let Some(position) = items.iter().position(|other| *other == item) {
        return position;
    }
    items.push(item);
    items.len() - 1
}
