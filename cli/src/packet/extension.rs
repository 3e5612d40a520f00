//! IPv6 extension headers (RFC 8200), and AH, which IPv4 has as well.

use super::inner::Inner;
use super::ip::fragment_offset;
use super::layer::Layer;

pub fn header(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let next = match layer.given_number("next")? {
        Some(number) => number,
        None => inner.protocol()?,
    };
    let (number, rest) = match layer.name.as_str() {
        "hbh" => (0, length_and_data(layer)?),
        "routing" => (43, length_and_data(layer)?),
        "frag" => (44, fragment(layer)?),
        "ah" => (51, [&[4, 0, 0][..], &[0; 20]].concat()),
        _ => (60, length_and_data(layer)?),
    };
    Ok(Inner {
        bytes: [&[next][..], &rest, &inner.bytes].concat(),
        protocol: Some(number),
        ..Inner::default()
    })
}

/// Returns the length field and the data. The length counts 8-byte units after the first. Zeros (Pad1) pad the data.
fn length_and_data(layer: &mut Layer) -> Result<Vec<u8>, String> {
    let mut data = layer.bytes("data")?;
    let length = (data.len() + 2).next_multiple_of(8);
    data.resize(length - 2, 0);
    let units = u8::try_from(length / 8 - 1).map_err(|_| "data is longer than 2046 bytes: shorten it")?;
    Ok([&[units][..], &data].concat())
}

fn fragment(layer: &mut Layer) -> Result<Vec<u8>, String> {
    let offset = fragment_offset(layer.number("offset", 0)?)?.value();
    let field = offset << 3 | layer.below("more", 1)?;
    let id = layer.number("id", 1u32)?;
    Ok([&[0][..], &field.to_be_bytes(), &id.to_be_bytes()].concat())
}
