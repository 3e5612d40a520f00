//! Builds a DNS message with one question.

use sluice_pattern::dns::{parse_name, parse_type};
use sluice_policy::pattern::DnsLabel;

use super::inner::Inner;
use super::layer::Layer;

const DEFAULT_NAME: &[u8] = b"\x07example\x03com\x00";
const TYPE_A: u16 = 1;
const CLASS_INTERNET: u16 = 1;
const RECURSION_DESIRED: u16 = 0x0100;

pub fn message(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let name = layer.take("name", encoded_name)?.unwrap_or_else(|| DEFAULT_NAME.to_vec());
    let parse_query_type = |text: &str| parse_type(text).map_err(|error| format!("is invalid: {error}"));
    let query_type = layer.take("type", parse_query_type)?.unwrap_or(TYPE_A);
    let class = layer.number("class", CLASS_INTERNET)?;
    let id = layer.number("id", 1u16)?;
    let flags = layer.number("flags", RECURSION_DESIRED)?;
    let questions = layer.number("questions", 1u16)?;

    // The last three fields count the records of the other sections.
    let header = [id, flags, questions, 0, 0, 0].map(u16::to_be_bytes);
    let bytes = [header.as_flattened(), &name, &query_type.to_be_bytes(), &class.to_be_bytes(), &inner.bytes]
        .concat();
    Ok(Inner { bytes, ..Inner::default() })
}

/// Accepts the syntax of `dns.names` without its wildcards.
fn encoded_name(text: &str) -> Result<Vec<u8>, String> {
    let name = parse_name(text).map_err(|error| format!("is invalid: {error}"))?;
    let wildcard_error = || "has a wildcard: write one name, such as a.www.example.uk".to_owned();
    if name.any_prefix || name.any_suffix {
        return Err(wildcard_error());
    }

    let mut encoded = Vec::new();
    for label in &name.labels {
        let DnsLabel::Bytes(bytes) = label else { return Err(wildcard_error()) };
        encoded.push(bytes.len() as u8);
        for byte in bytes {
            // `None` is the wildcard for a single character.
            encoded.push(byte.ok_or_else(wildcard_error)?);
        }
    }
    // The empty root label ends the name.
    encoded.push(0);
    Ok(encoded)
}
