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
    let query_type = |text: &str| parse_type(text).map_err(|error| format!("is invalid: {error}"));
    let tail = [layer.take("type", query_type)?.unwrap_or(TYPE_A), layer.number("class", CLASS_INTERNET)?];
    let header = [
        layer.number("id", 1)?,
        layer.number("flags", RECURSION_DESIRED)?,
        layer.number("questions", 1)?,
        0,
        0,
        0,
    ];
    let (header, tail) = (header.map(u16::to_be_bytes), tail.map(u16::to_be_bytes));
    let bytes = [header.as_flattened(), &name, tail.as_flattened(), &inner.bytes].concat();
    Ok(Inner { bytes, ..Inner::default() })
}

/// Accepts the syntax of `dns.names` without its wildcards.
fn encoded_name(text: &str) -> Result<Vec<u8>, String> {
    let name = parse_name(text).map_err(|error| format!("is invalid: {error}"))?;
    let label = |label: &DnsLabel| match label {
        DnsLabel::Bytes(bytes) => [Some(bytes.len() as u8)].iter().chain(bytes).copied().collect(),
        DnsLabel::Any { .. } => None,
    };
    let labels: Option<Vec<Vec<u8>>> = name.labels.iter().map(label).collect();
    match labels {
        Some(labels) if !name.any_prefix && !name.any_suffix => Ok([labels.concat(), vec![0]].concat()),
        _ => Err("has a wildcard: write one name, such as a.www.example.uk".to_owned()),
    }
}
