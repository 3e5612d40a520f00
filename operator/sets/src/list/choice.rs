//! Finds the columns that the user has chosen with `spec.columns`.

use super::cells::Row;

/// Returns the index of each chosen column, or the first name that `row` lacks. A number from 1 needs no header.
pub fn indexes<'n>(names: &'n [String], row: &Row) -> Result<Vec<usize>, &'n str> {
    let index = |name: &'n String| {
        let named = || row.cells.iter().position(|cell| cell.to_lowercase() == name.to_lowercase());
        numbered_index(name).or_else(named).ok_or(name.as_str())
    };
    names.iter().map(index).collect()
}

/// Whether a column is chosen by name rather than by number. The row in which [`indexes`] finds the name is then the header.
pub fn needs_header(names: &[String]) -> bool {
    names.iter().any(|name| numbered_index(name).is_none())
}

fn numbered_index(name: &str) -> Option<usize> {
    name.parse::<usize>().ok()?.checked_sub(1)
}
