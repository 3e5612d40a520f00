//! A packet that is kept as evidence.

use crate::mine::Packet;

/// The number of packets that a record keeps. Nodes report half as many, because they do so every second.
pub(crate) const MAX_EVIDENCE: usize = 64;

/// The start of a sampled frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedPacket {
    /// Length of the whole frame.
    pub length: u32,
    pub bytes: Vec<u8>,
}

impl CapturedPacket {
    pub(crate) fn parse(&self) -> Option<Packet> {
        Packet::parse(&self.bytes, self.length)
    }
}

/// Stores each packet as its length and its bytes in hexadecimal.
pub(crate) mod hex_packets {
    use std::sync::Arc;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::CapturedPacket;

    pub fn serialize<S: Serializer>(packets: &[CapturedPacket], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(packets.iter().map(|packet| (packet.length, hex::encode(&packet.bytes))))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Arc<[CapturedPacket]>, D::Error> {
        let mut packets = Vec::new();
        for (length, text) in Vec::<(u32, String)>::deserialize(deserializer)? {
            let bytes = hex::decode(text).map_err(D::Error::custom)?;
            packets.push(CapturedPacket { length, bytes });
        }
        Ok(packets.into())
    }
}
