//! Tells the full TCP segments of an upload from large requests, as the data plane does.

use std::collections::HashMap;
use std::net::IpAddr;

use sluice_abi::limiter::FULL_SEGMENT_BYTES;

use crate::mine::Field;
use crate::standby::node::{NodeSample, Treatment};

/// A full table is emptied. Each upload then counts as one request again.
const MAX_FLOWS: usize = 4_096;

/// By source and port, the acknowledgment number of the last full segment that has passed.
#[derive(Default)]
pub struct Uploads(HashMap<(IpAddr, Option<u16>), u32>);

impl Uploads {
    /// Takes a sample that may count towards a limit. Returns true if it is a full segment that acknowledges nothing new.
    pub fn is_continued_by(&mut self, sample: &NodeSample) -> bool {
        let packet = &sample.packet;
        let is_full = u32::from(packet.length) >= FULL_SEGMENT_BYTES && !packet.is_syn();
        if !is_full || sample.treatment == Treatment::OverCapacity {
            return false;
        }
        let Some(acknowledged) = Field::TcpAcknowledgment.read(packet) else { return false };
        if self.0.len() >= MAX_FLOWS {
            self.0.clear();
        }
        self.0.insert((packet.source(), packet.source_port()), acknowledged) == Some(acknowledged)
    }
}
