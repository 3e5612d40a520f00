//! Finds the columns with countries, AS numbers and AS names from their names and their values, and reads them.

use sluice_policy::Origin;

use super::addresses::Addresses;
use super::row::TableRow;
use crate::error::{ListError, quote};
use crate::list::entry::{Entry, bits};
use crate::list::header::{Column, column};
use crate::list::origin::{self, is_unknown};

/// Column names, in lower case and with letters only.
const ASN: [&str; 7] = ["asn", "asnumber", "asnum", "autonomoussystemnumber", "as", "originas", "origin"];
const AS_NAME: [&str; 10] = [
    "asname",
    "autonomoussystemorganization",
    "asorganization",
    "asdescription",
    "as",
    "org",
    "organization",
    "isp",
    "name",
    "description",
];
/// Parts of the names of columns whose two letters are not a country.
const NO_COUNTRY: [&str; 5] = ["continent", "state", "region", "lang", "locale"];
/// DB-IP's city table has these before the country, and no header.
const CONTINENTS: [&str; 8] = ["AF", "AN", "AS", "EU", "NA", "OC", "SA", "ZZ"];

/// Tables write this AS number for a network without an AS.
const NO_ASN: u32 = 0;

pub struct Layout {
    addresses: Addresses,
    country: Option<usize>,
    asn: Option<usize>,
    as_name: Option<usize>,
}

pub fn is_header(cells: &[String]) -> bool {
    cells.iter().any(|cell| column(cell) != Column::Other) && cells.len() > 1
}

impl Layout {
    /// `header` may be empty. The addresses are among the `chosen` columns, which are also preferred for the rest.
    pub fn find(header: &[String], chosen: &[usize], sample: &[TableRow]) -> Result<Layout, ListError> {
        let addresses = Addresses::find(header, chosen, &sample[0])?;
        let width = sample.iter().map(|row| row.cells.len()).fold(header.len(), usize::max);
        let mut columns: Vec<usize> = (0..width).filter(|index| !addresses.has(*index)).collect();
        columns.sort_by_key(|index| !chosen.contains(index));
        let letters =
            |name: &String| name.chars().filter(char::is_ascii_alphabetic).collect::<String>().to_lowercase();
        let table = Table { names: header.iter().map(letters).collect(), columns, sample, addresses };
        let country = table.country();
        let asn = table.asn(country);
        if country.is_none() && asn.is_none() {
            let has_ids = table.names.iter().any(|name| name == "geonameid");
            return Err(if has_ids { ListError::GeonameIds } else { ListError::NoOrigins });
        }
        Ok(Layout { addresses, country, asn, as_name: asn.and_then(|asn| table.as_name(asn, country)) })
    }

    /// Returns the row's network, with an origin for each of its AS numbers. A row without a country or an AS has no origin.
    pub fn read(&self, row: &TableRow) -> Result<(Entry, Vec<Origin>), ListError> {
        let entry = self.addresses.read(row)?;
        let invalid =
            |cell: &str, what: &str| row.error(format!("has \"{}\" instead of {what}", quote(cell)));

        let mut country = None;
        if let Some(cell) = known_value(row, self.country)? {
            let code = origin::country(cell)
                .ok_or_else(|| invalid(cell, "a country code: write two letters, such as NL"))?;
            country = Some(code);
        }
        let (numbers, name) = match known_value(row, self.asn)? {
            Some(cell) => origin::systems(cell, is_routing_table(self.addresses))
                .ok_or_else(|| invalid(cell, "an AS number: write 64500 or AS64500"))?,
            None => (vec![NO_ASN], None),
        };
        let name = name.or_else(|| row.cells.get(self.as_name?).map(String::as_str));

        let mut origins = Vec::new();
        for number in numbers {
            let mut origin = Origin { country: country.clone(), ..Origin::default() };
            if number != NO_ASN {
                origin.asn = Some(number);
                origin.as_name = name.and_then(origin::name);
            }
            if !origin.is_empty() {
                origins.push(origin);
            }
        }
        Ok((entry, origins))
    }
}

/// Returns the row's cell in the column, unless the table lacks that column or the cell stands for a missing value.
fn known_value<'a>(row: &'a TableRow, column: Option<usize>) -> Result<Option<&'a str>, ListError> {
    let Some(column) = column else { return Ok(None) };
    let cell = row.cells.get(column).ok_or_else(|| row.error("has too few columns: complete the row"))?;
    Ok(if is_unknown(cell) { None } else { Some(cell.as_str()) })
}

fn is_routing_table(addresses: Addresses) -> bool {
    matches!(addresses, Addresses::WithLength(..))
}

struct Table<'a> {
    names: Vec<String>,
    /// The columns other than those of the addresses, in the order of preference.
    columns: Vec<usize>,
    sample: &'a [TableRow<'a>],
    addresses: Addresses,
}

impl Table<'_> {
    fn name(&self, index: usize) -> &str {
        self.names.get(index).map_or("", String::as_str)
    }

    fn values(&self, index: usize) -> impl Iterator<Item = &str> {
        self.sample
            .iter()
            .filter_map(move |row| row.cells.get(index))
            .map(String::as_str)
            .filter(|cell| !is_unknown(cell))
    }

    /// Whether at least half of the column's values are valid. The others become errors with their lines.
    fn has_mostly(&self, index: usize, is_valid: impl Fn(&str) -> bool) -> bool {
        let valid = self.values(index).filter(|cell| is_valid(cell)).count();
        valid > 0 && 2 * valid >= self.values(index).count()
    }

    fn find(&self, is_wanted: impl Fn(usize) -> bool) -> Option<usize> {
        self.columns.iter().copied().find(|index| is_wanted(*index))
    }

    /// Returns the column of the countries. It prefers a named one with codes, then any with codes, then a named one without values.
    fn country(&self) -> Option<usize> {
        let has_codes = |index| {
            self.has_mostly(index, |cell| origin::country(cell).is_some())
                && !NO_COUNTRY.iter().any(|word| self.name(index).contains(word))
        };
        let is_named = |index| self.name(index).starts_with("country") || self.name(index) == "cc";
        let is_continent =
            |index| has_codes(index + 1) && self.values(index).all(|cell| CONTINENTS.contains(&cell));
        self.find(|index| is_named(index) && has_codes(index))
            .or_else(|| self.find(|index| has_codes(index) && !is_continent(index)))
            .or_else(|| self.find(|index| is_named(index) && self.values(index).next().is_none()))
    }

    /// Returns the column of the AS numbers. Without a name, a number is an AS only next to the addresses or the
    /// country. Further on, it is a postcode or a date.
    fn asn(&self, country: Option<usize>) -> Option<usize> {
        let is_number = |cell: &str| origin::systems(cell, is_routing_table(self.addresses)).is_some();
        let is_named = |index| ASN.contains(&self.name(index));
        let first_own_column = self.find(|index| !self.repeats_addresses(index));
        let is_in_place = |index: usize| {
            let follows_leading_country =
                country == first_own_column && country.is_some_and(|country| country + 1 == index);
            self.names.is_empty() && (Some(index) == first_own_column || follows_leading_country)
        };
        self.find(|index| is_named(index) && self.has_mostly(index, is_number))
            .or_else(|| {
                self.find(|index| self.has_mostly(index, |cell| cell.starts_with("AS") && is_number(cell)))
            })
            .or_else(|| self.find(|index| is_in_place(index) && self.has_mostly(index, is_number)))
            .or_else(|| self.find(|index| is_named(index) && self.values(index).next().is_none()))
    }

    fn as_name(&self, asn: usize, country: Option<usize>) -> Option<usize> {
        if self.names.is_empty() {
            return self.find(|index| index > asn && Some(index) != country);
        }
        AS_NAME.iter().find_map(|name| self.find(|index| index != asn && self.name(index) == *name))
    }

    /// Whether the column has each network again, as a prefix or with one of its ends as a number.
    fn repeats_addresses(&self, index: usize) -> bool {
        self.sample.iter().any(|row| {
            let Some(cell) = row.cells.get(index) else { return false };
            let Ok(entry) = self.addresses.read(row) else { return false };
            let (first, last) = entry.ends();
            let is_end = cell
                .parse()
                .is_ok_and(|number: u128| number != 0 && [bits(first), bits(last)].contains(&number));
            is_end || Entry::parse(cell).is_some()
        })
    }
}
