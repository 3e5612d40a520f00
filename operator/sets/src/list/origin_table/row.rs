//! One row of a table, with the line that its errors quote.

use crate::error::ListError;
use crate::list::lines::Line;

pub struct TableRow<'a> {
    pub line: Line<'a>,
    /// At least one.
    pub cells: Vec<String>,
}

impl TableRow<'_> {
    pub fn error(&self, problem: impl Into<String>) -> ListError {
        ListError::at(self.line.number, &self.line.text, problem)
    }
}
