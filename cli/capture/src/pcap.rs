//! The classic pcap format.

use std::time::Duration;

use pcap_parser::{
    LegacyPcapBlock, PcapHeader, parse_pcap_frame, parse_pcap_frame_be, parse_pcap_frame_modified,
    parse_pcap_header,
};

use crate::error::CaptureError;
use crate::frame::Packet;
use crate::input::{Input, Step};

pub(crate) struct Pcap(PcapHeader);

impl Pcap {
    pub fn open(input: &mut Input) -> Result<Pcap, CaptureError> {
        input.parse(|bytes| Step::of(parse_pcap_header(bytes), Pcap))?.ok_or(CaptureError::UnknownFormat)
    }

    pub fn next_packet(&self, input: &mut Input) -> Result<Option<Packet>, CaptureError> {
        if !input.advance()? {
            return Ok(None);
        }
        let parse = match (self.0.is_modified_format(), self.0.is_bigendian()) {
            (true, _) => parse_pcap_frame_modified,
            (false, true) => parse_pcap_frame_be,
            (false, false) => parse_pcap_frame,
        };
        let packet = input.parse(|bytes| Step::of(parse(bytes), |record| self.packet(&record)))?;
        packet.map(Some).ok_or_else(|| input.damaged("invalid packet header"))
    }

    fn packet(&self, record: &LegacyPcapBlock) -> Packet {
        let fraction = match self.0.is_nanosecond_precision() {
            true => Duration::from_nanos(record.ts_usec.into()),
            false => Duration::from_micros(record.ts_usec.into()),
        };
        Packet {
            // The upper bits describe the frame check sequence, which rules ignore like any other trailer.
            link_type: self.0.network.0 as u16,
            data: record.data.to_vec(),
            length: record.origlen,
            time: Duration::from_secs(record.ts_sec.into()) + fraction,
        }
    }
}
