//! Reads pcap and pcapng captures, plain or gzipped, as a stream of Ethernet frames.
//!
//! Linux cooked and raw IP packets get an Ethernet header. Packets of other link types are skipped and counted.

mod error;
mod frame;
mod input;
mod link;
mod pcap;
mod pcapng;
mod reader;

pub use error::CaptureError;
pub use frame::Frame;
pub use reader::Reader;
