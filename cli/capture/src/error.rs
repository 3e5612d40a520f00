//! The reasons why a capture cannot be read.

use std::io;

/// An offset is the start of the record that could not be read. In a gzipped capture it counts uncompressed bytes.
#[derive(Debug, thiserror::Error)]
pub enum CaptureError {
    #[error("the capture is empty")]
    Empty,
    #[error("not a pcap or pcapng file: create one with tcpdump -w")]
    UnknownFormat,
    #[error("is compressed with {0}: unpack it, or compress it with gzip")]
    Compressed(&'static str),
    #[error(
        "the capture ends inside the record at byte {offset}: it is truncated, damaged or still being written"
    )]
    Truncated { offset: u64 },
    #[error("the capture is damaged at byte {offset}: {problem}")]
    Damaged { offset: u64, problem: &'static str },
    #[error("byte {offset}: interface {interface} is not described")]
    UnknownInterface { offset: u64, interface: u32 },
    #[error("no packet can be read: {skipped}: capture on an Ethernet interface, a tunnel or `any`")]
    AllSkipped { skipped: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}
