//! The reasons why a list is rejected.

use sluice_crds::printable;

/// The most characters of a line that a message quotes.
const MAX_QUOTED_CHARS: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    #[error(
        "line {line}: \"{text}\" is not a prefix or an address: write 192.0.2.0/24, 192.0.2.7 or 2001:db8::/32"
    )]
    NoPrefix { line: usize, text: String },
    /// A line with a known cause. `problem` continues the sentence and ends with the fix.
    #[error("line {line}: \"{text}\" {problem}")]
    Line { line: usize, text: String, problem: String },
    #[error("line {line}: {problem}")]
    Json { line: usize, problem: String },
    #[error("line {line} declares {named} records, but the list has {actual}: the list is incomplete")]
    NotWhole { line: usize, named: u64, actual: u64 },
    #[error(
        "the closing metadata line is missing, so the download was cut short: wait for the next one, or set format \
         Plain if the list is not from Spamhaus"
    )]
    NoClosingLine,
    #[error("\"{text}\" may be cut short: if the list is whole, end its last line with a line break")]
    CutShort { text: String },
    #[error("is a spreadsheet, or compressed with another program than gzip: unpack it, or save it as CSV")]
    Compressed,
    #[error("is damaged or was cut short ({0}): download it again")]
    Damaged(String),
    #[error("unpacks to more than {limit} bytes: split it, or use a smaller edition")]
    TooLarge { limit: u64 },
    #[error("is an archive without exactly one .mmdb file: unpack it, and name the file that you need")]
    Archive,
    #[error("its ranges need more than {limit} prefixes: split the list")]
    TooManyRanges { limit: usize },
    #[error("{0} is not a prefix or an address: write \"192.0.2.0/24\" or \"192.0.2.7\"")]
    JsonEntry(String),
    #[error("{last}; that exceeds maxInvalidLines {limit}")]
    TooManyInvalid { limit: u32, last: Box<ListError> },
    #[error(
        "has addresses under {0}, which may or may not belong to the list: name the keys to read in spec.columns"
    )]
    OtherKeys(String),
    #[error("has no column or JSON key \"{0}\": correct spec.columns")]
    MissingColumn(String),
    #[error(
        "skipped a decision with the scope \"{0}\", which names no address: add scopes=ip,range to the query"
    )]
    OtherScope(String),
    #[error(
        "has a fixed format, so spec.columns does not apply: move it to another set and name that set in spec.sets"
    )]
    NoColumns,
    #[error(
        "is not an MMDB file, a delegation file or a table with country codes or AS numbers: move it to another set and \
         name that set in spec.sets"
    )]
    NoOrigins,
    #[error("has GeoNames ids instead of country codes: use the MMDB edition of this database")]
    GeonameIds,
    #[error("has no {0}, so spec.{1} selects nothing from it: use a database that has them")]
    WrongDatabase(&'static str, &'static str),
    #[error(
        "is a database of several countries or networks: choose some with spec.countries, as [NL, BE], or with \
         spec.asns, or set spec.lookupOnly"
    )]
    NothingSelected,
    #[error("has more than {0} {1}: use a smaller edition of the database")]
    LargeDatabase(usize, &'static str),
}

impl ListError {
    pub(crate) fn no_prefix(line: usize, text: &str) -> ListError {
        ListError::NoPrefix { line, text: quote(text) }
    }

    pub(crate) fn at(line: usize, text: &str, problem: impl Into<String>) -> ListError {
        ListError::Line { line, text: quote(text), problem: problem.into() }
    }
}

pub(crate) fn quote(text: &str) -> String {
    printable(&text.chars().take(MAX_QUOTED_CHARS).collect::<String>()).into_owned()
}
