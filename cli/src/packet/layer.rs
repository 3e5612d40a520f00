//! One layer of a packet description. The layer's builder consumes each key once.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::num::ParseIntError;

use sluice_crds::nearest;

#[derive(Debug)]
pub struct Layer {
    pub name: String,
    /// The keys and values that the builder has not consumed yet.
    fields: Vec<(String, String)>,
    /// The keys that the builder has requested. An error about an unknown key suggests these.
    known_keys: Vec<&'static str>,
}

/// The key that stores words without `=`.
const BARE_WORD_KEY: &str = "";

impl Layer {
    pub fn new(name: &str) -> Layer {
        Layer { name: name.to_owned(), fields: Vec::new(), known_keys: Vec::new() }
    }

    pub fn add(&mut self, key: &str, value: &str) -> Result<(), String> {
        if self.fields.iter().any(|(field_key, _)| field_key == key) {
            return Err(format!("{}: {key} is given twice: remove one of them", self.name));
        }
        self.fields.push((key.to_owned(), value.to_owned()));
        Ok(())
    }

    pub fn add_bytes(&mut self, digits: &str) {
        self.fields.push((BARE_WORD_KEY.to_owned(), digits.to_owned()));
    }

    /// Removes the words without a key and concatenates them.
    pub fn take_bare_words(&mut self) -> String {
        let bare_words = self.fields.extract_if(.., |(key, _)| key == BARE_WORD_KEY);
        bare_words.map(|(_, digits)| digits).collect()
    }

    /// Removes a field and parses its value.
    pub fn take<T>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.known_keys.push(key);
        let Some(index) = self.fields.iter().position(|(field_key, _)| field_key == key) else {
            return Ok(None);
        };
        let (_, value) = self.fields.remove(index);
        parse(&value).map(Some).map_err(|error| format!("{key}=\"{value}\" {error}"))
    }

    pub fn number<T: TryFrom<u64>>(&mut self, key: &'static str, default: T) -> Result<T, String> {
        Ok(self.given_number(key)?.unwrap_or(default))
    }

    pub fn given_number<T: TryFrom<u64>>(&mut self, key: &'static str) -> Result<Option<T>, String> {
        self.take(key, sized_integer)
    }

    /// Like [`Layer::number`], but also accepts one of `names`.
    pub fn number_or_name<T: TryFrom<u64> + Copy>(
        &mut self,
        key: &'static str,
        names: &[(&str, T)],
        default: T,
    ) -> Result<T, String> {
        let parse = |text: &str| {
            if let Some((_, number)) = names.iter().find(|(name, _)| *name == text) {
                return Ok(*number);
            }
            match nearest(text, names.iter().map(|(name, _)| *name)) {
                Some(name) => Err(format!("is not a known name: did you mean {name}?")),
                None => sized_integer(text),
            }
        };
        Ok(self.take(key, parse)?.unwrap_or(default))
    }

    /// Reads a number that must fit in `bits` bits. The default is 0.
    pub fn bit_field(&mut self, key: &'static str, bits: u32) -> Result<u16, String> {
        let highest = (1u64 << bits) - 1;
        let parse = |text: &str| match integer(text)? {
            value if value <= highest => Ok(value as u16),
            _ => Err(format!("is too large: write at most {highest}")),
        };
        Ok(self.take(key, parse)?.unwrap_or_default())
    }

    pub fn bytes(&mut self, key: &'static str) -> Result<Vec<u8>, String> {
        Ok(self.take(key, hex)?.unwrap_or_default())
    }

    /// # Errors
    /// The description has a key that the builder did not consume.
    pub fn finish(self) -> Result<(), String> {
        match self.fields.first() {
            None => Ok(()),
            Some((key, _)) => Err(unknown("no such field", key, &self.known_keys)),
        }
    }
}

/// Formats an error that suggests the closest known name, or lists all names if none is close.
pub fn unknown(problem: &str, name: &str, known: &[&str]) -> String {
    match nearest(name, known.iter().copied()) {
        Some(near) => format!("{problem}: \"{name}\": did you mean {near}?"),
        None if known.is_empty() => format!("{problem}: \"{name}\": it has none"),
        None => format!("{problem}: \"{name}\": write {}", known.join(", ")),
    }
}

/// Parses a decimal number, or a hexadecimal number with the prefix `0x`.
pub fn integer(text: &str) -> Result<u64, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    parsed.map_err(|_: ParseIntError| "is not a number: write one such as 53 or 0x35".to_owned())
}

fn sized_integer<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let highest = (1u128 << (8 * size_of::<T>())) - 1;
    T::try_from(integer(text)?).map_err(|_| format!("is too large: write at most {highest}"))
}

pub fn hex(text: &str) -> Result<Vec<u8>, String> {
    let digits: Vec<u32> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
    if digits.len() != text.chars().count() || !digits.len().is_multiple_of(2) {
        return Err("is not a byte string: write two hexadecimal digits per byte, such as 0d0a".to_owned());
    }
    Ok(digits.as_chunks().0.iter().map(|[high, low]| (high << 4 | low) as u8).collect())
}

pub fn mac(text: &str) -> Result<[u8; 6], String> {
    let invalid = || "is not a MAC address: write one such as 02:00:00:00:00:01".to_owned();
    let mut octets = Vec::new();
    for part in text.split(':') {
        octets.push(u8::from_str_radix(part, 16).map_err(|_| invalid())?);
    }
    octets.try_into().map_err(|_| invalid())
}

pub fn ipv4(text: &str) -> Result<Ipv4Addr, String> {
    text.parse()
        .map_err(|_| "is not an IPv4 address: write one such as 192.0.2.1 (use ip6 for IPv6)".to_owned())
}

pub fn ipv6(text: &str) -> Result<Ipv6Addr, String> {
    text.parse()
        .map_err(|_| "is not an IPv6 address: write one such as 2001:db8::1 (use ip for IPv4)".to_owned())
}
