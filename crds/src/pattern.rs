//! The match fields that the operator compiles to BPF. It checks their syntax, so the schema has only their limits.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::MAX_FEW_ENTRIES;
use crate::text::text_type;

pub const MAX_DNS_NAMES: usize = 1_024;
pub const MAX_P0F_SIGNATURES: usize = 128;
/// The maximum length of a DNS name pattern or a p0f signature.
pub const MAX_PATTERN_LENGTH: usize = 1_024;
/// The maximum length of a pcap expression.
pub const MAX_PCAP_LENGTH: usize = 2_048;

/// Matches the first question of a DNS message in a UDP packet, on any port. The question must have one of the names and one of
/// the types.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct DnsMatch {
    /// Name patterns, such as "*.www.example.uk". * is one label, *{4-12} one label of that length, and ? one character. A
    /// leading ** is one or more labels, and a trailing ** any suffix. Default: any name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_DNS_NAMES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub names: Vec<DnsName>,
    /// Query types: names (A, AAAA, TXT, ANY …) or numbers. Default: any type.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub types: Vec<DnsType>,
    /// Whether upper-case and lower-case ASCII letters are the same. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_case: Option<bool>,
    /// Also match UDP payloads without a readable first question. Without names and types, match only those. Combine it with
    /// a port, because most other protocols look malformed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub malformed: bool,
}

text_type! {
    /// A DNS name pattern, `"*.www.example.uk"`.
    DnsName, { "type": "string", "minLength": 1, "maxLength": MAX_PATTERN_LENGTH }
}

text_type! {
    /// A query type, `AAAA` or `28`.
    DnsType, { "x-kubernetes-int-or-string": true, "maxLength": 16 },
    serde(deserialize_with = "crate::text::number_or_text")
}

text_type! {
    /// A p0f version 3 SYN signature, `"*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0"`.
    P0fSignature, { "type": "string", "minLength": 1, "maxLength": MAX_PATTERN_LENGTH }
}
