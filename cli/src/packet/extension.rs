//! IPv6 extension headers (RFC 8200), and AH, which IPv4 has as well.

use super::inner::Inner;
use super::ip::fragment_offset;
use super::layer::Layer;

const HOP_BY_HOP: u8 = 0;
const ROUTING: u8 = 43;
const FRAGMENT: u8 = 44;
const AUTHENTICATION: u8 = 51;
const DESTINATION_OPTIONS: u8 = 60;
/// The next header and the length, with which an extension header begins.
const FIXED_BYTES: usize = 2;
const UNIT_BYTES: usize = 8;

pub fn header(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let next = match layer.given_number("next")? {
        Some(number) => number,
        None => inner.protocol()?,
    };
    let (protocol, after_next) = match layer.name.as_str() {
        "hbh" => (HOP_BY_HOP, length_and_data(layer)?),
        "routing" => (ROUTING, length_and_data(layer)?),
        "frag" => (FRAGMENT, fragment(layer)?),
        "ah" => (AUTHENTICATION, authentication()),
        _ => (DESTINATION_OPTIONS, length_and_data(layer)?),
    };
    Ok(Inner {
        bytes: [&[next][..], &after_next, &inner.bytes].concat(),
        protocol: Some(protocol),
        ..Inner::default()
    })
}

/// Returns the length field and the data. The length counts 8-byte units after the first. Zeros (Pad1) pad the data.
fn length_and_data(layer: &mut Layer) -> Result<Vec<u8>, String> {
    let mut data = layer.bytes("data")?;
    let length = (data.len() + FIXED_BYTES).next_multiple_of(UNIT_BYTES);
    data.resize(length - FIXED_BYTES, 0);
    let units =
        u8::try_from(length / UNIT_BYTES - 1).map_err(|_| "data is longer than 2046 bytes: shorten it")?;
    Ok([&[units][..], &data].concat())
}

/// Returns the length field and the zeros of a 24-byte header. The length counts 4-byte units after the first two.
fn authentication() -> Vec<u8> {
    [&[4][..], &[0; 22]].concat()
}

/// Returns a reserved byte, the 13-bit offset with three bits of flags, and the identification.
fn fragment(layer: &mut Layer) -> Result<Vec<u8>, String> {
    let offset = fragment_offset(layer.number("offset", 0)?)?.value();
    let offset_and_flags = offset << 3 | layer.bit_field("more", 1)?;
    let id = layer.number("id", 1u32)?;
    Ok([&[0][..], &offset_and_flags.to_be_bytes(), &id.to_be_bytes()].concat())
}
