//! The schema of an IP protocol in the API.

use std::collections::BTreeSet;

pub use sluice_plan::protocol::{protocol_name, protocol_names, protocol_number};

use crate::text::text_type;

text_type! {
    /// The protocol above IP and its extension headers: an IANA name in upper or lower case, or a number from 0 to 255.
    Protocol, {
        "x-kubernetes-int-or-string": true,
        "maxLength": 24,
        "x-kubernetes-validations": [{
            "rule": known_protocol_rule(),
            "messageExpression": "'\"%s\" is not an IP protocol: write an IANA name (TCP, UDP, ICMP, IPv6-ICMP, GRE, \
                 ESP, SCTP) or a number from \"0\" to \"255\"'.format([self])"
        }]
    },
    serde(deserialize_with = "crate::text::number_or_text")
}

impl Protocol {
    /// Returns `None` if the text is neither a known name nor a number. The schema rejects such text.
    pub fn number(&self) -> Option<u8> {
        protocol_number(&self.0)
    }
}

/// Returns the CEL rule that accepts a protocol's number or name.
///
/// It uses a map, because CEL charges one unit for a look-up in a map and one per entry for a list.
fn known_protocol_rule() -> String {
    let texts: Vec<String> = (0..=u8::MAX).flat_map(spellings).map(|text| format!("'{text}': 0")).collect();
    format!("type(self) in [int] ? self >= 0 && self <= 255 : self in {{{}}}", texts.join(", "))
}

/// Returns a CEL expression that is true if `protocols` has one of these protocols.
pub(crate) fn lists_any_protocol(numbers: &[u8]) -> String {
    let texts = numbers.iter().copied().flat_map(spellings).map(|text| format!("'{text}'"));
    let all: Vec<String> =
        texts.chain(numbers.iter().map(u8::to_string)).map(|literal| format!("dyn({literal})")).collect();
    format!("[{}].exists(p, p in self.protocols)", all.join(", "))
}

/// Lists the usual spellings, because CEL cannot afford to change the case of a value that may also be a number.
fn spellings(number: u8) -> BTreeSet<String> {
    let cases = protocol_name(number).into_iter().flat_map(|name| {
        let capitalised = name[..1].to_uppercase() + &name[1..].to_lowercase();
        [name.to_owned(), name.to_lowercase(), name.to_uppercase(), capitalised]
    });
    cases.chain([number.to_string()]).collect()
}
