//! A packet that is kept as evidence.

/// The packets that a record keeps. Nodes report half as many, because they do so every second.
pub(crate) const MAX_EVIDENCE: usize = 64;

/// The start of a sampled frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedPacket {
    /// Length of the whole frame.
    pub length: u32,
    pub bytes: Vec<u8>,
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
        let packet = |(length, text)| {
            Ok(CapturedPacket { length, bytes: hex::decode::<String>(text).map_err(D::Error::custom)? })
        };
        Vec::deserialize(deserializer)?.into_iter().map(packet).collect()
    }
}
