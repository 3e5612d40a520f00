//! Deserializers for the forms that people write in the fleet configuration. Binary encodings are not affected.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

use crate::lenient_prefix;

/// Accepts a protocol number, or TCP or UDP in any case.
pub(crate) fn protocol<'de, D: Deserializer<'de>>(input: D) -> Result<u8, D::Error> {
    if input.is_human_readable() { input.deserialize_any(Protocol) } else { u8::deserialize(input) }
}

struct Protocol;

impl Visitor<'_> for Protocol {
    type Value = u8;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("TCP, UDP, 6 or 17")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u8, E> {
        u8::try_from(number).map_err(|_| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u8, E> {
        match text.to_ascii_uppercase().as_str() {
            "TCP" => Ok(crate::protocol::TCP),
            "UDP" => Ok(crate::protocol::UDP),
            number => number.parse().map_err(|_| E::invalid_value(Unexpected::Str(text), &self)),
        }
    }
}

/// Also accepts `1e+06`, which is how Helm writes a million.
pub(crate) fn whole_number<'de, D: Deserializer<'de>>(input: D) -> Result<u32, D::Error> {
    if input.is_human_readable() { input.deserialize_any(WholeNumber) } else { u32::deserialize(input) }
}

struct WholeNumber;

impl Visitor<'_> for WholeNumber {
    type Value = u32;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "a whole number from 0 to {}", u32::MAX)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u32, E> {
        u32::try_from(number).map_err(|_| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<u32, E> {
        let whole = Some(number as u32).filter(|whole| f64::from(*whole) == number);
        whole.ok_or_else(|| E::invalid_value(Unexpected::Float(number), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u32, E> {
        text.parse().map_err(|_| E::invalid_value(Unexpected::Str(text), &self))
    }
}

/// Accepts prefixes, and a bare address as a /32 or /128.
pub(crate) fn prefixes<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<IpNet>, D::Error> {
    if !input.is_human_readable() {
        return Vec::deserialize(input);
    }
    Ok(Vec::<Prefix>::deserialize(input)?.into_iter().map(|prefix| prefix.0).collect())
}

struct Prefix(IpNet);

impl<'de> Deserialize<'de> for Prefix {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Prefix, D::Error> {
        let text = String::deserialize(input)?;
        let expected = "a prefix or an address, as 192.0.2.0/24";
        prefix_or_address(&text)
            .map(Prefix)
            .ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), &expected))
    }
}

pub(crate) fn prefix_or_address(text: &str) -> Option<IpNet> {
    lenient_prefix(text).or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}
