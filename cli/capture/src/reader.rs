//! Detects a capture's format and yields its frames.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Cursor, ErrorKind, Read};

use flate2::read::MultiGzDecoder;

use crate::error::CaptureError;
use crate::frame::Frame;
use crate::input::Input;
use crate::link::{self, ETHERNET};
use crate::pcap::Pcap;
use crate::pcapng::{self, PcapNg};

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The number of leading bytes that identify a format.
const MAGIC_BYTES: u64 = 4;

pub struct Reader<'a> {
    input: Input<'a>,
    format: Format,
    packets: u64,
    /// Packets that got an Ethernet header.
    converted: u64,
    /// The number of skipped packets, by link type.
    skipped: BTreeMap<u16, u64>,
}

enum Format {
    Pcap(Pcap),
    PcapNg(PcapNg),
}

type Source<'a> = Box<dyn Read + 'a>;

impl<'a> Reader<'a> {
    /// `source` should be buffered.
    ///
    /// # Errors
    /// The source cannot be read or is not a capture.
    pub fn new(source: impl Read + 'a) -> Result<Reader<'a>, CaptureError> {
        let (mut magic, mut source) = peek(Box::new(source))?;
        if magic.starts_with(&GZIP_MAGIC) {
            let unpacked = peek(Box::new(BufReader::new(MultiGzDecoder::new(source))));
            (magic, source) = unpacked.map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof => CaptureError::Truncated { offset: 0 },
                _ => CaptureError::Damaged { offset: 0, problem: "the gzip data is invalid" },
            })?;
        }
        let mut input = Input::new(source);
        let format = match &magic[..] {
            [] => return Err(CaptureError::Empty),
            b"\x28\xb5\x2f\xfd" => return Err(CaptureError::Compressed("zstd")),
            b"\xfd7zX" => return Err(CaptureError::Compressed("xz")),
            b"\x04\x22\x4d\x18" => return Err(CaptureError::Compressed("lz4")),
            [b'B', b'Z', b'h', _] => return Err(CaptureError::Compressed("bzip2")),
            magic if magic == pcapng::MAGIC => Format::PcapNg(PcapNg::default()),
            _ => Format::Pcap(Pcap::open(&mut input)?),
        };
        Ok(Reader { input, format, packets: 0, converted: 0, skipped: BTreeMap::new() })
    }

    /// # Errors
    /// The capture is damaged or cut off, or all of its packets were skipped.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, CaptureError> {
        loop {
            let packet = match &mut self.format {
                Format::Pcap(pcap) => pcap.next_packet(&mut self.input)?,
                Format::PcapNg(pcapng) => pcapng.next_packet(&mut self.input)?,
            };
            let Some(packet) = packet else { break };
            self.packets += 1;
            if let Some(mut frame) = link::to_ethernet(&packet) {
                link::restore_merged_length(&mut frame);
                if packet.link_type != ETHERNET {
                    self.converted += 1;
                }
                return Ok(Some(frame));
            }
            *self.skipped.entry(packet.link_type).or_default() += 1;
        }

        let are_all_skipped = self.skipped.values().sum::<u64>() == self.packets;
        match self.describe_skipped() {
            Some(skipped) if are_all_skipped => Err(CaptureError::AllSkipped { skipped }),
            _ => Ok(None),
        }
    }

    /// The number of packets read so far, including skipped ones. It is the last frame's number in Wireshark.
    pub fn packets(&self) -> u64 {
        self.packets
    }

    /// Describes the packets so far that were skipped or changed.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::from_iter(self.describe_skipped());
        if self.converted > 0 {
            notes.push(format!(
                "{} had no Ethernet header: missing MAC addresses count as 00:00:00:00:00:00",
                describe_packet_count(self.converted)
            ));
        }
        notes
    }

    fn describe_skipped(&self) -> Option<String> {
        if self.skipped.is_empty() {
            return None;
        }
        let mut parts = Vec::new();
        for (link_type, packets) in &self.skipped {
            parts.push(format!("{} of link type {link_type}", describe_packet_count(*packets)));
        }
        Some(format!("skipped {} (neither Ethernet nor IP)", parts.join(", ")))
    }
}

fn describe_packet_count(packets: u64) -> String {
    format!("{packets} packet{}", if packets == 1 { "" } else { "s" })
}

/// Returns up to four bytes from the start, and a source that still begins with them.
fn peek(mut source: Source) -> io::Result<(Vec<u8>, Source)> {
    let mut magic = Vec::new();
    source.by_ref().take(MAGIC_BYTES).read_to_end(&mut magic)?;
    Ok((magic.clone(), Box::new(Cursor::new(magic).chain(source))))
}
