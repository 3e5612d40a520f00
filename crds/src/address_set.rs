use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Deserializer, Serialize};

use crate::text::text_type;
use crate::{Cidr, Feed, MAX_SET_FEEDS, PrefixOrSet, XdpAddressSetStatus};

/// The maximum number of entries that a set may have in its object. Lists and feeds may have more.
pub const MAX_SET_ENTRIES: usize = 5000;
/// The maximum number of ConfigMaps that a set may draw from.
pub const MAX_SET_CONFIG_MAPS: usize = 16;
/// The maximum number of files that a set may draw from.
pub const MAX_SET_FILES: usize = 16;
/// The maximum number of host names that a set may have.
pub const MAX_SET_HOSTS: usize = 64;
/// The maximum number of addresses that a host name may have in each family.
pub const MAX_HOST_ADDRESSES: usize = 64;
/// The maximum number of sets that a set may include, or that a match may name.
pub const MAX_SET_NAMES: usize = 16;
/// The maximum number of prefixes that a set may leave out.
pub const MAX_SET_EXCEPT: usize = 256;
/// The maximum number of countries that a set may choose.
pub const MAX_SET_COUNTRIES: usize = 256;
/// The maximum number of AS numbers that a set may choose.
pub const MAX_SET_ASNS: usize = 2048;
/// The maximum number of columns or JSON keys that a set may choose.
pub const MAX_SET_COLUMNS: usize = 16;

/// An XdpAddressSet is a named set of up to two million IPv4 and IPv6 prefixes for filter rules to match. Changing it does not
/// recompile or reload any filter.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpAddressSet",
    plural = "xdpaddresssets",
    shortname = "xas",
    category = "sluice",
    status = "XdpAddressSetStatus",
    derive = "PartialEq",
    doc = "An XdpAddressSet is a named set of up to two million IPv4 and IPv6 prefixes for filter rules to match. \
         Changing it does not recompile or reload any filter.",
    printcolumn(name = "Entries", type_ = "integer", json_path = ".status.entries"),
    printcolumn(name = "Prefixes", type_ = "integer", json_path = ".status.prefixes"),
    printcolumn(name = "Nodes", type_ = "string", json_path = ".status.nodes.summary"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Generation", type_ = "integer", json_path = ".metadata.generation"),
    printcolumn(name = "Observed", type_ = "integer", json_path = ".status.observedGeneration"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.kernelBytes", priority = "1"),
    printcolumn(name = "Fetched", type_ = "date", json_path = ".status.lastFetch", priority = "1"),
    printcolumn(name = "Hash", type_ = "string", json_path = ".status.hash", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 63")
        .message("the name is longer than 63 characters, the limit for plans and metrics: shorten it")
)]
#[serde(rename_all = "camelCase")]
pub struct XdpAddressSetSpec {
    /// Inline prefixes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub entries: Vec<SetEntry>,
    /// ConfigMaps that contain address lists, in any form of the feed format Plain. Not available in directory mode.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_CONFIG_MAPS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub config_maps: Vec<ConfigMapList>,
    /// Address list files, relative to the directory of this object's file. Available only in directory mode.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_FILES"))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub files: Vec<ListFile>,
    /// Lists that the operator downloads periodically over HTTP or HTTPS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_FEEDS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["url".into()]))]
    pub feeds: Vec<Feed>,
    /// Fully qualified host names. The operator resolves their IPv4 and IPv6 addresses and follows their TTL. An address stays for
    /// three TTLs after the last answer that had it, but for five minutes to two hours. A failed query ends no address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_HOSTS"))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub hosts: Vec<SetHost>,
    /// Other sets to include.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_NAMES"))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub sets: Vec<SetName>,
    /// Prefixes, addresses and names of other sets to exclude from all sources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_EXCEPT"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub except: Vec<PrefixOrSet>,
    /// Countries to select, such as NL. If set, every file, ConfigMap and feed of this set must be a database: an MMDB file, a table
    /// of networks with their countries or AS numbers, or an RIR delegation file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_SET_COUNTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    #[serde(deserialize_with = "written_list")]
    pub countries: Option<Vec<CountryCode>>,
    /// Autonomous systems to select from the databases, such as 64500 or AS64500, in addition to the countries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_SET_ASNS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    #[serde(deserialize_with = "written_list")]
    pub asns: Option<Vec<AsNumber>>,
    /// The lists are databases that only name the countries and autonomous systems of sources, in mitigations and in the CLI. They
    /// add no addresses to the set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lookup_only: bool,
    /// Confirms that the set takes every row of a table that has several countries or autonomous systems. Without it, such a table
    /// causes a warning unless the set selects from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_rows: bool,
    /// The columns or JSON keys that hold the addresses, in every file, ConfigMap and feed of this set. A column is a name from
    /// the header, or a number from 1. Default: the only column with addresses, or the usual JSON keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_COLUMNS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub columns: Vec<ColumnName>,
}

impl XdpAddressSetSpec {
    pub fn column_names(&self) -> Vec<String> {
        self.columns.iter().map(ToString::to_string).collect()
    }

    pub fn reads_databases(&self) -> bool {
        self.lookup_only
            || self.countries.as_ref().is_some_and(|codes| !codes.is_empty())
            || self.asns.as_ref().is_some_and(|numbers| !numbers.is_empty())
    }
}

/// Reads a field without a value as an empty list, so that validation can tell it from an absent field.
fn written_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
) -> Result<Option<Vec<T>>, D::Error> {
    let list = Option::<Vec<T>>::deserialize(input)?;
    Ok(Some(list.unwrap_or_default()))
}

/// A prefix of a set.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct SetEntry {
    /// An IPv4 or IPv6 prefix without host bits: 192.0.2.0/24 or 2001:db8::/32, or one address.
    pub cidr: Cidr,
    /// A free-form note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub comment: Option<String>,
    /// When the entry expires (RFC 3339, 2027-01-31T00:00:00Z). Default: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<PointInTime>,
}

/// A list in a ConfigMap.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "camelCase")]
pub struct ConfigMapList {
    /// The ConfigMap's namespace. It must be listed in the Helm value addressSets.configMapNamespaces.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: String,
    /// The ConfigMap's name.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
    /// The key in the ConfigMap's data. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub key: Option<String>,
}

text_type! {
    /// The name of an XdpAddressSet.
    SetName, {
        "type": "string",
        "maxLength": 63,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",
            "messageExpression": "'\"' + self + '\" is not a valid XdpAddressSet name: use lower-case letters, digits, - and .'"
        }]
    }
}

text_type! {
    /// A path relative to the directory of this object's file.
    ListFile, {
        "type": "string",
        "maxLength": 255,
        "x-kubernetes-validations": [{
            "rule": "self != '' && !self.startsWith('/') && !self.matches('(^|/)[.][.](/|$)')",
            "messageExpression": "'\"' + self + '\" is outside the directory of this file: write a relative path, \
                 such as lists/scanners.txt'"
        }]
    }
}

text_type! {
    /// A fully qualified host name.
    SetHost, {
        "type": "string",
        "maxLength": 253,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([A-Za-z0-9_][A-Za-z0-9_-]{0,62}[.])+[A-Za-z]{2}[A-Za-z0-9_-]{0,61}[.]?$')",
            "messageExpression": "'\"' + self + '\" is not a full host name: write one such as home.example.org'"
        }]
    }
}

text_type! {
    /// An RFC 3339 timestamp.
    PointInTime, { "type": "string", "format": "date-time" }
}

text_type! {
    /// A two-letter country code (ISO 3166), in any case.
    CountryCode, {
        "type": "string",
        "maxLength": 32,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^[A-Za-z]{2}$')",
            "messageExpression": "'\"' + self + '\" is not a country code: write two letters, such as NL'"
        }]
    }
}

text_type! {
    /// The number of an autonomous system, 64500 or AS64500.
    AsNumber, { "x-kubernetes-int-or-string": true, "maxLength": 12, "pattern": "^([Aa][Ss])?[0-9]{1,10}$" },
    serde(deserialize_with = "crate::text::number_or_text")
}

text_type! {
    /// The name or number of a column, or a JSON key.
    ColumnName, { "type": "string", "minLength": 1, "maxLength": 128 }
}
