//! Chooses the wide entries, and assigns columns to the others. The [parent module](super) defines both terms.

use std::collections::HashMap;

use sluice_abi::{Bit, Entry, MAX_BITS, NO_ENTRY, NO_FILTER};
use sluice_policy::{LaterFragments, Logging, Match, Mode, Patterns, PrefixSet, Rule};

use super::regions::{Lists, MAX_REGIONS};
use crate::error::CompileError;
use crate::flatten::{Flat, Matcher};

/// An entry with more records than this is made wide if possible.
const MAX_RECORDS_PER_ENTRY: usize = 64;
/// Maximum number of entries that are made wide for that reason.
const BITS_FOR_LONG_LISTS: usize = 512;

/// Returns whether each entry starts as wide. That applies to entries that cannot go into a tree, and to
/// those with the longest lists.
pub fn wide(flat: &Flat, lists: &[Option<Lists>]) -> Result<Vec<bool>, CompileError> {
    let mut wide: Vec<bool> = lists.iter().map(Option::is_none).collect();
    let count = |entry: usize| lists[entry].as_ref().map_or(0, Lists::count);
    let mut long: Vec<usize> =
        (0..wide.len()).filter(|entry| count(*entry) > MAX_RECORDS_PER_ENTRY).collect();
    long.sort_by_key(|entry| std::cmp::Reverse(count(*entry)));
    for entry in long.into_iter().take(BITS_FOR_LONG_LISTS) {
        wide[entry] = true;
    }

    let mut total = 0usize;
    for entry in (0..wide.len()).filter(|entry| !wide[*entry]) {
        total = total.saturating_add(count(entry));
        if total > MAX_REGIONS {
            let object = flat.object(entry);
            return Err(CompileError::TooManyCombinations { object, total, limit: MAX_REGIONS });
        }
    }
    Ok(wide)
}

/// Entries with equal keys share a column.
#[derive(PartialEq, Eq, Hash)]
struct ColumnKey {
    filter: u16,
    encoded_rule: Vec<u8>,
}

/// The assignment of row bits to wide entries and columns.
pub struct Split {
    pub bits: Vec<Bit>,
    pub wide_words: usize,
    /// The rule of each column, without addresses, protocols and ports.
    columns: Vec<Rule>,
    /// The bit of each entry's column, or `None` for a wide entry.
    pub column: Vec<Option<u16>>,
}

impl Split {
    pub fn new(flat: &Flat, wide: &[bool]) -> Result<Split, CompileError> {
        let bit = |entry: usize, number: u16| Bit { entry: number, filter: flat.entries[entry].filter };
        let mut bits: Vec<Bit> =
            (0..wide.len()).filter(|entry| wide[*entry]).map(|entry| bit(entry, entry as u16)).collect();
        // The columns begin at a new word, so unused bits pad the wide entries.
        let wide_words = bits.len().div_ceil(64);
        bits.resize(wide_words * 64, Bit { entry: NO_ENTRY, filter: NO_FILTER });
        let mut split = Split { bits, wide_words, columns: Vec::new(), column: vec![None; wide.len()] };
        let mut column_bits = HashMap::new();
        for (entry, rule) in flat.rules().filter(|(entry, _)| !wide[*entry]) {
            let column = column(rule);
            let key =
                ColumnKey { filter: flat.entries[entry].filter, encoded_rule: sluice_plan::encode(&column) };
            let number = *column_bits.entry(key).or_insert_with(|| {
                split.columns.push(column);
                split.bits.push(bit(entry, NO_ENTRY));
                split.bits.len() - 1
            });
            split.column[entry] = Some(number as u16);
            split.check_bit_limit(flat, entry)?;
        }
        let last_wide = wide.iter().rposition(|wide| *wide).unwrap_or(0);
        split.check_bit_limit(flat, last_wide)?;
        Ok(split)
    }

    fn check_bit_limit(&self, flat: &Flat, entry: usize) -> Result<(), CompileError> {
        let total = self.bits.len();
        if total > MAX_BITS {
            return Err(CompileError::TooManyWide { object: flat.object(entry), total, limit: MAX_BITS });
        }
        Ok(())
    }

    /// Returns a list with one entry per bit, from which the rows are built.
    pub fn flat<'a>(&'a self, flat: &Flat<'a>) -> Flat<'a> {
        let wide = self.bits[..self.wide_words * 64].iter().map(|bit| match bit.entry {
            NO_ENTRY => Matcher::Everything,
            entry => flat.matchers[usize::from(entry)],
        });
        let matchers: Vec<Matcher> = wide.chain(self.columns.iter().map(Matcher::Rule)).collect();
        let entries = vec![Entry::default(); matchers.len()];
        let sets = flat.sets.clone();
        Flat { sets, entries, matchers, ..Flat::default() }
    }
}

/// Removes the fields that trees match, and normalises the name, mode and fragment setting, so that rules can
/// share a column.
fn column(rule: &Rule) -> Rule {
    let matches = &rule.matches;
    let matches = Match {
        sources: sets_of(&matches.sources),
        destinations: sets_of(&matches.destinations),
        protocols: Vec::new(),
        source_ports: Vec::new(),
        destination_ports: Vec::new(),
        patterns: Patterns::default(),
        ..matches.clone()
    };
    let later_fragments = match rule.later_fragments {
        LaterFragments::MatchL3 | LaterFragments::Drop if matches.has_layer4_fields() => {
            LaterFragments::MatchL3
        }
        _ => LaterFragments::NoMatch,
    };
    Rule {
        name: String::new(),
        mode: Mode::Enforce,
        logging: Logging::On,
        later_fragments,
        matches,
        ..rule.clone()
    }
}

/// Keeps only the address sets of a side, because the trees match its prefixes.
fn sets_of(side: &Option<PrefixSet>) -> Option<PrefixSet> {
    let sets = &side.as_ref()?.sets;
    if sets.is_empty() {
        return None;
    }
    Some(PrefixSet { sets: sets.clone(), ..PrefixSet::default() })
}
