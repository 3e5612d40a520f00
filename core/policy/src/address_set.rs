//! A validated XdpAddressSet and the sources of its addresses.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::redact::redact_url;
use crate::selection::ObjectRef;

/// The name of the filter and of the address set that `kubectl sluice block` creates.
pub const BLOCK_LIST: &str = "sluice-blocked";

/// The union of the entries, lists and other sets, minus the exceptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDefinition {
    pub object: ObjectRef,
    /// The copies of a definition share them.
    pub entries: Arc<[SetEntry]>,
    pub lists: Vec<ListRef>,
    /// Names of the sets whose addresses are included.
    pub sets: Vec<String>,
    pub except: Vec<IpNet>,
    /// Names of the sets whose addresses are excluded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_sets: Vec<String>,
    /// Country codes that select ranges of databases, sorted and in upper case.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub countries: Vec<String>,
    /// AS numbers that select ranges of databases, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub asns: Vec<u32>,
    /// The lists are databases, and add no addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lookup_only: bool,
    /// Affects only warnings, and is not stored.
    #[serde(skip)]
    pub unselected: Unselected,
}

/// How a set that selects neither countries nor AS numbers was written. It takes every row in each case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unselected {
    #[default]
    Omitted,
    /// `allRows` is set.
    Intended,
}

impl SetDefinition {
    /// Returns the keys under which the source and the feeds publish the contents of the lists.
    pub fn list_keys(&self) -> impl Iterator<Item = ListRef> {
        let are_databases = self.lookup_only || !self.countries.is_empty() || !self.asns.is_empty();
        self.lists.iter().map(move |list| list.clone().read_as_database(are_databases))
    }

    /// Returns the names of all sets that this one depends on.
    pub fn named_sets(&self) -> impl Iterator<Item = &String> {
        self.sets.iter().chain(&self.except_sets)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEntry {
    /// The host bits are zero.
    pub prefix: IpNet,
    /// Expiry time in Unix milliseconds.
    pub expires: Option<i64>,
}

/// A prefix list that is stored outside the object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ListRef {
    ConfigMap {
        namespace: String,
        name: String,
        /// `None` selects all keys.
        key: Option<String>,
    },
    /// A path relative to the directory of the object's file. It cannot leave that directory.
    File(String),
    Feed(Feed),
    /// The addresses of a host name.
    Host(String),
    /// Chosen columns or JSON keys of a ConfigMap or a file.
    Columns {
        list: Box<ListRef>,
        columns: Vec<String>,
    },
    /// A ConfigMap or a file that is read with its countries and AS numbers. Only [`SetDefinition::list_keys`] has this variant,
    /// so it is never stored.
    Database(Box<ListRef>),
}

impl ListRef {
    /// Narrows the list to these columns or JSON keys. Without any, the reader finds the addresses itself.
    #[must_use]
    pub fn with_columns(self, columns: &[String]) -> ListRef {
        match self {
            list if columns.is_empty() => list,
            ListRef::Feed(feed) => ListRef::Feed(Feed { columns: columns.to_vec(), ..feed }),
            list => ListRef::Columns { list: Box::new(list), columns: columns.to_vec() },
        }
    }

    /// Marks a ConfigMap or a file as a database if `is_database` is set. A feed stays as it is, because it has its own
    /// copy of the set's selection.
    #[must_use]
    pub fn read_as_database(self, is_database: bool) -> ListRef {
        if is_database && self.feed().is_none() && self.host().is_none() {
            ListRef::Database(Box::new(self))
        } else {
            self
        }
    }

    pub fn host(&self) -> Option<&String> {
        if let ListRef::Host(name) = self { Some(name) } else { None }
    }

    pub fn feed(&self) -> Option<&Feed> {
        if let ListRef::Feed(feed) = self { Some(feed) } else { None }
    }
}

/// A list that is fetched over HTTP or HTTPS.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Feed {
    pub url: String,
    pub format: ListFormat,
    pub interval: Duration,
    /// Limits a whole download, including redirects.
    pub timeout: Duration,
    /// Limits the body both before and after decompression.
    pub max_bytes: u64,
    /// A download with fewer entries is rejected.
    pub min_entries: u64,
    /// A download is rejected if it lost more than this percentage of the last good download's entries.
    pub max_shrink: u8,
    #[serde(default)]
    pub max_growth: MaxGrowth,
    /// A copy of [`SetDefinition::countries`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub countries: Vec<String>,
    /// A copy of [`SetDefinition::asns`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub asns: Vec<u32>,
    /// A copy of [`SetDefinition::lookup_only`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lookup_only: bool,
    /// The columns or JSON keys that hold the addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_invalid_lines: Option<u32>,
}

/// Limits the increase in covered addresses from one download of a feed to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MaxGrowth {
    Percent(u32),
    Unlimited,
}

impl MaxGrowth {
    /// The largest percentage that the API accepts.
    pub const MAX_PERCENT: u32 = 999_999;
}

impl Default for MaxGrowth {
    fn default() -> MaxGrowth {
        MaxGrowth::Percent(400)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ListFormat {
    /// Any form that the reader recognises from the contents.
    #[default]
    Plain,
    /// One JSON object with `cidr` per line, and one object of type `metadata`.
    SpamhausJson,
}

impl fmt::Display for ListRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListRef::ConfigMap { namespace, name, key: None } => write!(f, "ConfigMap {namespace}/{name}"),
            ListRef::ConfigMap { namespace, name, key: Some(key) } => {
                write!(f, "ConfigMap {namespace}/{name} key {key}")
            }
            ListRef::Host(name) => write!(f, "host {name}"),
            ListRef::File(path) => f.write_str(path),
            ListRef::Feed(feed) => f.write_str(&redact_url(&feed.url)),
            ListRef::Columns { list, .. } | ListRef::Database(list) => list.fmt(f),
        }
    }
}
