//! Conditions on the first question of a DNS message.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

/// A readable question matches if it has one of the names and one of the types. An empty list accepts any. With `malformed`,
/// a message without a readable question matches too, and is the only match if both lists are empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsMatch {
    pub names: Vec<DnsName>,
    pub types: Vec<u16>,
    pub ignore_case: bool,
    pub malformed: bool,
}

impl DnsMatch {
    pub fn is_only_malformed(&self) -> bool {
        self.malformed && self.names.is_empty() && self.types.is_empty()
    }
}

/// A name pattern. At most one of its ends is open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsName {
    /// One or more labels of any kind come first.
    pub any_prefix: bool,
    pub labels: Vec<DnsLabel>,
    /// Zero or more labels of any kind follow.
    pub any_suffix: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DnsLabel {
    /// Any label with a length in this range, which lies within 1 to 63.
    Any { min: u8, max: u8 },
    /// 1 to 63 bytes, where `None` is any byte.
    Bytes(Vec<Option<u8>>),
}

impl DnsLabel {
    pub const MAX_LENGTH: u8 = 63;
    pub const ANY: DnsLabel = DnsLabel::Any { min: 1, max: DnsLabel::MAX_LENGTH };
}

/// The syntax of `dns.names`.
impl Display for DnsName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if self.any_prefix {
            parts.push("**".to_owned());
        }
        parts.extend(self.labels.iter().map(DnsLabel::to_string));
        if self.any_suffix {
            parts.push("**".to_owned());
        }
        if parts.is_empty() { f.write_str(".") } else { f.write_str(&parts.join(".")) }
    }
}

impl Display for DnsLabel {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            any if *any == DnsLabel::ANY => f.write_str("*"),
            DnsLabel::Any { min, max } if min == max => write!(f, "*{{{min}}}"),
            DnsLabel::Any { min, max } => write!(f, "*{{{min}-{max}}}"),
            DnsLabel::Bytes(bytes) => bytes.iter().try_for_each(|byte| match *byte {
                None => f.write_str("?"),
                Some(byte) if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) => {
                    write!(f, "{}", char::from(byte))
                }
                Some(byte) => write!(f, "\\{byte:03}"),
            }),
        }
    }
}
