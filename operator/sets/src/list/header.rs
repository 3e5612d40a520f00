//! Recognises the column names of a table.

use super::cells::{Row, Separator};
use super::role::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    /// Addresses, prefixes or ranges.
    Address,
    /// The first address of a range.
    Start,
    /// The last address of a range.
    End,
    /// A prefix length or a netmask.
    Length,
    Other,
}

pub struct Header {
    columns: Vec<Column>,
    /// For each column, whether its name suggests the size or the end of a network.
    suggests_extent: Vec<bool>,
    /// For each column, whether its name shows that an address in it only describes the entry.
    is_remark: Vec<bool>,
    roles: Vec<Role>,
    pub delimiter: Option<char>,
}

impl Header {
    /// Returns `None` for a row with an address or a host name, which is more likely a broken entry than a header.
    pub fn parse(row: &Row) -> Option<Header> {
        let is_address_or_host_name =
            |cell: &str| cell.trim_end_matches('.').contains('.') || cell.matches(':').count() > 1;
        if row.cells.iter().any(|cell| is_address_or_host_name(cell)) {
            return None;
        }
        let header = Header::of(row);
        (header.names_addresses() || header.columns.len() > 1).then_some(header)
    }

    /// Reads a row that is known to be the header.
    pub fn of(row: &Row) -> Header {
        let delimiter = match row.separator {
            Separator::Delimiter(delimiter) if row.cells.len() > 1 => Some(delimiter),
            _ => None,
        };
        let names = || row.cells.iter().map(|cell| &**cell);
        Header {
            columns: names().map(column).collect(),
            suggests_extent: names().map(suggests_extent).collect(),
            is_remark: names().map(is_remark).collect(),
            roles: names().map(Role::of).collect(),
            delimiter,
        }
    }

    pub fn is_remark(&self, index: usize) -> bool {
        self.is_remark.get(index) == Some(&true)
    }

    /// Whether the author may have meant the addresses in column `other`, and not or not only those in `column`.
    pub fn competes(&self, other: usize, column: usize) -> bool {
        self.column(other) != Column::Other || self.role(other).competes_with(self.role(column))
    }

    pub fn role(&self, index: usize) -> Role {
        self.roles.get(index).copied().unwrap_or_default()
    }

    pub fn names_addresses(&self) -> bool {
        self.columns.iter().any(|column| *column != Column::Other)
    }

    pub fn width(&self) -> usize {
        self.columns.len()
    }

    pub fn column(&self, index: usize) -> Column {
        self.columns.get(index).copied().unwrap_or(Column::Other)
    }

    /// Whether a column that was not recognised may still complete the address before it.
    pub fn may_complete(&self, index: usize) -> bool {
        self.column(index) == Column::Other && self.suggests_extent.get(index) == Some(&true)
    }

    /// Finds the column with this meaning, other than the column of the entries themselves.
    pub fn find(&self, wanted: Column, entries: usize) -> Option<usize> {
        (0..self.columns.len()).find(|index| *index != entries && self.columns[*index] == wanted)
    }
}

/// Whether a column or JSON key of this name describes an entry, and never holds one.
pub fn is_remark(name: &str) -> bool {
    let name = name.trim_suffix(['s', 'S']);
    ["note", "comment", "description", "reason", "reporter"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(name))
}

fn suggests_extent(name: &str) -> bool {
    let name = name.to_lowercase();
    name.starts_with("end")
        || ["size", "mask", "length", "cidr", "prefix", "bits"].iter().any(|word| name.contains(word))
}

/// Returns the meaning of a column name. Words for "address" are stripped first, so that `ip_start` means the same as `start`.
pub fn column(name: &str) -> Column {
    let letters = name.chars().filter(char::is_ascii_alphabetic).collect::<String>().to_ascii_lowercase();
    let mut rest = letters.as_str();
    // Longer words come first, so that "address" is not taken for "addr".
    let address_words =
        ["addresses", "address", "addr", "network", "subnet", "range", "host", "ipv", "ips", "ip"];
    let without_address_word = |text| {
        let stripped = |word| str::strip_prefix(text, word).or_else(|| str::strip_suffix(text, word));
        address_words.into_iter().find_map(stripped)
    };
    while let Some(shorter) = without_address_word(rest) {
        rest = shorter;
    }
    let mentions_address = rest.len() < letters.len();
    match rest {
        "start" | "first" | "from" | "begin" | "low" | "min" => Column::Start,
        "end" | "last" | "to" | "stop" | "high" | "max" | "broadcast" => Column::End,
        "mask" | "netmask" | "prefix" | "cidr" | "length" | "len" | "bits" | "prefixlength" | "prefixlen"
        | "masklength" | "masklen" | "maskbits" => Column::Length,
        "net" | "netblock" | "block" | "source" | "src" | "dst" | "indicator" | "prefixes" | "cidrs" => {
            Column::Address
        }
        "" | "s" | "destination" | "client" | "remote" if mentions_address => Column::Address,
        _ => Column::Other,
    }
}
