//! ICMP types, written as numbers or by the names that nftables has for them.

use std::collections::BTreeSet;

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::IcmpFamily;

#[rustfmt::skip]
const IPV4_TYPES: &[(&str, u8)] = &[
    ("echo-reply", 0), ("destination-unreachable", 3), ("source-quench", 4), ("redirect", 5), ("echo-request", 8),
    ("router-advertisement", 9), ("router-solicitation", 10), ("time-exceeded", 11), ("parameter-problem", 12),
    ("timestamp-request", 13), ("timestamp-reply", 14), ("info-request", 15), ("info-reply", 16),
    ("address-mask-request", 17), ("address-mask-reply", 18),
];

#[rustfmt::skip]
const IPV6_TYPES: &[(&str, u8)] = &[
    ("destination-unreachable", 1), ("packet-too-big", 2), ("time-exceeded", 3), ("parameter-problem", 4),
    ("echo-request", 128), ("echo-reply", 129), ("mld-listener-query", 130), ("mld-listener-report", 131),
    ("mld-listener-done", 132), ("mld-listener-reduction", 132), ("nd-router-solicit", 133), ("nd-router-advert", 134),
    ("nd-neighbor-solicit", 135), ("nd-neighbor-advert", 136), ("nd-redirect", 137), ("router-renumbering", 138),
    ("ind-neighbor-solicit", 141), ("ind-neighbor-advert", 142), ("mld2-listener-report", 143),
];

/// The type of an ICMP message. A name can stand for a different number in each family.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(untagged)]
pub enum IcmpType {
    Number(u8),
    Name(String),
}

impl IcmpType {
    /// Returns the names of both families.
    pub fn names() -> BTreeSet<&'static str> {
        IPV4_TYPES.iter().chain(IPV6_TYPES).map(|(name, _)| *name).collect()
    }
}

impl IcmpFamily {
    /// Returns the names of this family's types, with their numbers.
    pub fn type_names(self) -> &'static [(&'static str, u8)] {
        match self {
            IcmpFamily::IPv4 => IPV4_TYPES,
            IcmpFamily::IPv6 => IPV6_TYPES,
        }
    }

    /// Returns `None` if this family has no type of that name.
    pub fn type_number(self, name: &str) -> Option<u8> {
        self.type_names().iter().find(|(known, _)| *known == name).map(|(_, number)| *number)
    }
}

/// An API server quotes the pattern in its error, which thus lists the names.
pub(crate) fn type_schema(_: &mut SchemaGenerator) -> Schema {
    let names = Vec::from_iter(IcmpType::names());
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "nullable": true,
        "minimum": 0,
        "maximum": u8::MAX,
        "pattern": format!("^({})$", names.join("|")),
    })
}
