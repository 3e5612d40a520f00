//! Bytes at fixed places of a packet.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::text_type;

/// The maximum number of places of a packet that one rule may look at.
pub const MAX_PAYLOADS: usize = 8;

const MAX_OFFSET: u16 = 1_500;

/// Matches if the packet's bytes at the offset, ANDed with mask, equal value.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.mask) || self.mask.size() == self.value.size()")
    .message("mask and value differ in length: give both the same number of bytes, or remove mask"))]
pub struct PayloadMatch {
    /// The origin of offset. L2: the start of the frame. L3: after the VLAN tags. L4: after the IP header and its extension
    /// headers. Payload: after a complete TCP, UDP, UDP-Lite, SCTP, DCCP, ICMP or IPv6-ICMP (8 bytes) header, and the same as
    /// L4 for other protocols. A packet without that layer does not match. Later fragments have no L4 or Payload (see
    /// laterFragments).
    pub from: PayloadLayer,
    /// The offset of the first byte, 0 to 1500. Bytes past the end of the packet (of the frame, for L2) never match.
    #[schemars(range(max = "MAX_OFFSET"))]
    pub offset: u16,
    /// 1 to 16 bytes in hexadecimal digits, "0x1700".
    pub value: HexBytes,
    /// The bits to compare. It must be as long as value and cover all of its bits. Default: all bits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask: Option<HexBytes>,
}

impl PayloadMatch {
    pub const MAX_OFFSET: u16 = MAX_OFFSET;
}

/// A layer of a packet.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[schemars(inline)]
pub enum PayloadLayer {
    L2,
    L3,
    L4,
    Payload,
}

impl PayloadLayer {
    /// Whether a later fragment does not carry it.
    pub fn is_l4(self) -> bool {
        matches!(self, PayloadLayer::L4 | PayloadLayer::Payload)
    }
}

text_type! {
    /// Bytes in hexadecimal digits, `"0x1700"`.
    HexBytes, {
        "type": "string",
        "maxLength": 34,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^0x([0-9a-fA-F]{2}){1,16}$')",
            "messageExpression": "'\"' + self + '\" is not a byte string: write 0x and 1 to 16 pairs of hexadecimal \
                 digits, such as \"0x1700\"'"
        }]
    }
}

impl HexBytes {
    /// # Errors
    /// The text is invalid. The message is the same as the API server's.
    pub fn bytes(&self) -> Result<Vec<u8>, String> {
        let text = self.as_str();
        let digits = text.strip_prefix("0x").unwrap_or_default();
        let is_valid = (2..=32).contains(&digits.len())
            && digits.len().is_multiple_of(2)
            && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        if !is_valid {
            return Err(format!(
                "\"{text}\" is not a byte string: write 0x and 1 to 16 pairs of hexadecimal digits, such as \"0x1700\""
            ));
        }
        let byte_at =
            |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).expect("both digits are hexadecimal");
        Ok((0..digits.len()).step_by(2).map(byte_at).collect())
    }
}
