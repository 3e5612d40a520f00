//! A list as its reader returns it, with warnings that still have their types.

use crate::address_list::AddressList;

pub const EVERY_ROW: &str = "has networks of several countries or autonomous systems, and the set takes every row: choose \
    some with spec.countries or spec.asns, or set spec.allRows if you mean all";

#[derive(Default)]
pub struct ParsedList {
    /// Its own `warnings` stay empty until [`ParsedList::into_list`] fills them in.
    pub list: AddressList,
    pub warnings: Vec<Warning>,
}

pub enum Warning {
    /// The list probably covers far more than its author meant.
    TooWide(TooWide),
    /// A part of the list was skipped, has no effect or may have been misread.
    Other(String),
}

pub enum TooWide {
    /// Describes a very short prefix with host bits, whose length has probably lost a digit.
    ShortPrefix(String),
    /// A database of several countries or autonomous systems was read as a plain list.
    EveryRow,
}

impl ParsedList {
    /// Returns the list with the text of each warning.
    pub fn into_list(self) -> AddressList {
        let warnings = self.warnings.into_iter().map(Warning::into_text).collect();
        AddressList { warnings, ..self.list }
    }
}

impl From<AddressList> for ParsedList {
    fn from(list: AddressList) -> ParsedList {
        ParsedList { list, warnings: Vec::new() }
    }
}

impl Warning {
    fn into_text(self) -> String {
        match self {
            Warning::TooWide(TooWide::EveryRow) => EVERY_ROW.to_owned(),
            Warning::TooWide(TooWide::ShortPrefix(text)) | Warning::Other(text) => text,
        }
    }
}
