//! Reads a table of networks with their countries or AS numbers, such as the CSV and TSV files of DB-IP, IPinfo, IP2Location and
//! iptoasn.

mod addresses;
mod layout;
mod row;
mod rows;

use super::collector::Collector;
use super::entry::rejection;
use super::parsed::ParsedList;
use super::table::{MAX_PREAMBLE, check_last_line, looks_like_entry};
use crate::address_list::AddressList;
use crate::database::Builder;
use crate::error::{ListError, quote};
use addresses::Addresses;
use layout::Layout;
use row::TableRow;
use rows::Rows;

/// The number of rows whose values show the meaning of the columns. The first rows often have neither a country nor an AS.
const SAMPLE_ROWS: usize = 1000;

/// `chosen` are the columns that the user has chosen, if any.
pub fn read(text: &[u8], chosen: &[String], max_invalid_lines: u32) -> Result<ParsedList, ListError> {
    check_last_line(text)?;
    let mut rows = Rows::new(text);
    let mut sample: Vec<TableRow> = rows.by_ref().take(SAMPLE_ROWS).collect::<Result<_, _>>()?;
    let Some(top) = sample.first() else { return Ok(ParsedList::default()) };
    let Some(start) = sample.iter().take(MAX_PREAMBLE + 1).position(|row| Addresses::are_in(&row.cells))
    else {
        let problem = "is a header without entries: for an empty list, write the line # none";
        let is_header = sample.len() == 1 && layout::is_header(&top.cells);
        return Err(if is_header { top.error(problem) } else { rejection(top.line.number, &top.line.text) });
    };

    let preamble: Vec<TableRow> = sample.drain(..start).collect();
    let width = sample[0].cells.len();
    let mut problems = Collector::skipping(max_invalid_lines);
    let (broken, titles): (Vec<_>, Vec<_>) = preamble.iter().partition(|row| is_broken_entry(row, width));
    for row in broken {
        problems.add_or_skip(Err(rejection(row.line.number, &row.line.text)))?;
    }
    let names = column_names(&titles, width);
    let layout = Layout::find(names, &indexes(chosen, names, width)?, &sample)?;

    let mut database = Builder::default();
    for row in sample.into_iter().map(Ok).chain(rows) {
        let row = row?;
        // Files that were joined repeat their header.
        if row.cells == names {
            continue;
        }
        match layout.read(&row) {
            Ok((entry, origins)) => {
                for origin in origins {
                    let origin = database.intern(origin)?;
                    database.add(entry.ends(), origin)?;
                }
            }
            Err(error) => problems.add_or_skip(Err(error))?,
        }
    }
    let problems = problems.finish()?;
    let list = AddressList { skipped: problems.list.skipped, ..AddressList::from(database.finish()) };
    Ok(ParsedList { list, warnings: problems.warnings })
}

/// Returns the cells of the last title that looks like a header, or else of the last title if it is as wide as the table.
fn column_names<'a>(titles: &[&'a TableRow], width: usize) -> &'a [String] {
    if let Some(header) = titles.iter().rfind(|row| layout::is_header(&row.cells)) {
        return &header.cells;
    }
    match titles.last() {
        Some(row) if row.cells.len() == width => &row.cells,
        _ => &[],
    }
}

/// Whether a row before the first entry looks like an invalid entry rather than a title.
fn is_broken_entry(row: &TableRow, width: usize) -> bool {
    row.cells.iter().any(|cell| looks_like_entry(cell) || cell.contains("::"))
        || (row.cells.len() == width && row.cells[0].starts_with(|char: char| char.is_ascii_digit()))
}

/// Returns the indexes of the chosen columns, or of all columns if none is chosen.
fn indexes(chosen: &[String], names: &[String], width: usize) -> Result<Vec<usize>, ListError> {
    if chosen.is_empty() {
        return Ok((0..width).collect());
    }
    let index = |name: &String| {
        let numbered = name.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let named = || names.iter().position(|cell| cell.to_lowercase() == name.to_lowercase());
        numbered
            .or_else(named)
            .filter(|index| *index < width)
            .ok_or_else(|| ListError::MissingColumn(quote(name)))
    };
    let mut indexes = chosen.iter().map(index).collect::<Result<Vec<_>, _>>()?;
    indexes.sort_unstable();
    indexes.dedup();
    Ok(indexes)
}
