//! The classic pcap format.

use std::time::Duration;

use pcap_parser::{
    LegacyPcapBlock, PcapHeader, parse_pcap_frame, parse_pcap_frame_be, parse_pcap_frame_modified,
    parse_pcap_header,
};

use crate::error::CaptureError;
use crate::frame::Packet;
use crate::input::{Input, Step};

pub(crate) struct Pcap {
    header: PcapHeader,
}

impl Pcap {
    pub fn open(input: &mut Input) -> Result<Pcap, CaptureError> {
        let pcap = input.parse(|bytes| Step::of(parse_pcap_header(bytes), |header| Pcap { header }))?;
        pcap.ok_or(CaptureError::UnknownFormat)
    }

    pub fn next_packet(&self, input: &mut Input) -> Result<Option<Packet>, CaptureError> {
        if !input.advance()? {
            return Ok(None);
        }
        let parse = if self.header.is_modified_format() {
            parse_pcap_frame_modified
        } else if self.header.is_bigendian() {
            parse_pcap_frame_be
        } else {
            parse_pcap_frame
        };
        let packet = input.parse(|bytes| Step::of(parse(bytes), |record| self.packet(&record)))?;
        match packet {
            Some(packet) => Ok(Some(packet)),
            None => Err(input.damaged("invalid packet header")),
        }
    }

    fn packet(&self, record: &LegacyPcapBlock) -> Packet {
        // Despite its name, `ts_usec` counts nanoseconds in a capture with that precision.
        let fraction = if self.header.is_nanosecond_precision() {
            Duration::from_nanos(record.ts_usec.into())
        } else {
            Duration::from_micros(record.ts_usec.into())
        };
        Packet {
            // The upper bits describe the frame check sequence, which rules ignore like any other trailer.
            link_type: self.header.network.0 as u16,
            data: record.data.to_vec(),
            length: record.origlen,
            time: Duration::from_secs(record.ts_sec.into()) + fraction,
        }
    }
}
