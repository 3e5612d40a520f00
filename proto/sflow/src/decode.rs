//! Reads the flow samples of a datagram. Its memory use is bounded by the datagram's size.

use crate::sample::{FCS, FlowSample, Header, Layer, Output, VERSION, address_type, format};
use crate::xdr::{DecodeError, Reader};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Datagram<'a> {
    /// The sender's clock.
    pub uptime_ms: u32,
    pub samples: Vec<FlowSample<'a>>,
    /// Flow samples that have no raw header, or one that starts with an unknown [`Layer`].
    pub without_header: u32,
}

/// Reads the flow samples. Other samples and records are skipped.
///
/// # Errors
/// The datagram is not sFlow version 5, or is damaged. None of its samples is returned then.
pub fn decode(datagram: &[u8]) -> Result<Datagram<'_>, DecodeError> {
    let mut reader = Reader(datagram);
    let version = reader.word()?;
    if version != VERSION {
        return Err(DecodeError::Version(version));
    }
    // The address of the sender is skipped.
    match reader.word()? {
        address_type::UNKNOWN => {}
        address_type::IPV4 => {
            reader.word()?;
        }
        address_type::IPV6 => {
            reader.words::<4>()?;
        }
        other => return Err(DecodeError::AddressType(other)),
    }
    let [_sub_agent, _sequence, uptime_ms, count] = reader.words()?;
    let mut decoded = Datagram { uptime_ms, ..Datagram::default() };
    for _ in 0..count {
        if let (kind @ (format::FLOW | format::EXPANDED_FLOW), body) = reader.tagged()? {
            match flow(body, kind == format::EXPANDED_FLOW)? {
                Some(sample) => decoded.samples.push(sample),
                None => decoded.without_header += 1,
            }
        }
    }
    Ok(decoded)
}

/// Reads one flow sample. Returns `None` if it has no raw header of a known layer.
fn flow(mut body: Reader<'_>, is_expanded: bool) -> Result<Option<FlowSample<'_>>, DecodeError> {
    let (sequence, rate, pool, drops, interface, output) = if is_expanded {
        let [sequence, _source_type, _source_index, rate, pool, drops, _input_format, input, kind, value] =
            body.words()?;
        (sequence, rate, pool, drops, input, Output::from_wire(kind, value))
    } else {
        let [sequence, _source, rate, pool, drops, input, output] = body.words()?;
        (
            sequence,
            rate,
            pool,
            drops,
            input,
            Output::from_wire(output >> Output::FORMAT_SHIFT, output & Output::VALUE_MASK),
        )
    };
    let mut header = None;
    let mut acl = None;
    let record_count = body.word()?;
    for _ in 0..record_count {
        match body.tagged()? {
            (format::RAW_HEADER, record) => header = raw_header(record)?.or(header),
            (format::ACL, mut record) => {
                let _acl_number = record.word()?;
                acl = str::from_utf8(record.opaque()?).ok();
            }
            _ => {}
        }
    }
    let sample = |header| FlowSample {
        sequence,
        interface,
        rate,
        pool,
        drops,
        output,
        header: Header { acl, ..header },
    };
    Ok(header.map(sample))
}

fn raw_header(mut record: Reader<'_>) -> Result<Option<Header<'_>>, DecodeError> {
    let [protocol, frame_length, stripped] = record.words()?;
    let bytes = record.opaque()?;
    // A sender that strips nothing does not count the FCS either.
    let frame_length = frame_length.saturating_sub(stripped.min(FCS));
    Ok(Layer::from_wire(protocol).map(|first_layer| Header { first_layer, bytes, frame_length, acl: None }))
}
