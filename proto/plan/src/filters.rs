//! The filters of a plan and the classifier's tables.

use serde::{Deserialize, Serialize};

use crate::steering::Steering;
use crate::{Hash, MatchPrograms};

/// The [`PolicyRef::kind`] of a filter that stops a flood.
pub const MITIGATION_KIND: &str = "XdpMitigation";
/// The built-in address set of the cluster and `adminNetworks`. No rule bans them, or applies to them at a failsafe port.
pub const NEVER_BANNED: &str = "_never-banned";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filters {
    /// In evaluation order.
    pub parts: Vec<FilterPart>,
    pub tables: FilterTables,
}

/// The object behind a part of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PolicyRef {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub generation: i64,
    /// Hash of the validated policy: what `status.hash` shows.
    pub hash: Hash,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterPart {
    pub policy: PolicyRef,
    pub interfaces: Interfaces,
    pub attach: AttachMode,
    pub hook: Hook,
    pub audit: bool,
    /// Entries `first..end` of the tables are this filter's.
    pub first: u16,
    pub end: u16,
    /// Rule names in order; entry `first + i` is rule `i`.
    pub rules: Vec<String>,
    /// Whether the rules spare wanted flows. The frozen body lacks this field, so a decoded plan has it for [`MITIGATION_KIND`].
    #[serde(skip)]
    pub spares_flows: bool,
    /// The positions of the rules that the drop log leaves out. Travels in [`Section::Unlogged`](crate::Section::Unlogged).
    #[serde(skip)]
    pub unlogged: Vec<u16>,
}

impl PolicyRef {
    pub fn is_protection(&self) -> bool {
        self.kind == "XdpProtection"
    }
}

impl FilterPart {
    /// Whether the agent samples this part's interfaces. An XdpProtection compiles to such a part, which has no rules.
    pub fn is_sampled(&self) -> bool {
        self.policy.is_protection()
    }
}

/// The API's selector of interfaces. Each agent resolves it, so that it also covers an interface that appears later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interfaces {
    pub names: Vec<String>,
    pub patterns: Vec<String>,
    pub default_route: bool,
    /// Every interface that leads to other machines. Only a filter has it. Travels in [`Section::Outward`](crate::Section::Outward).
    #[serde(skip)]
    pub outward: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AttachMode {
    #[default]
    Auto,
    Native,
    Generic,
}

/// Where packets meet a filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Hook {
    #[default]
    Xdp,
    TcIngress,
    TcEgress,
}

/// The contents of the kernel's tables. Their elements are types of `sluice-abi`, in little-endian byte order, because the data
/// plane is built for `bpfel`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterTables {
    /// `sluice_abi::features`: one bit per used dimension, ENTRIES, CONTINUING, LIMITS, MARKS.
    pub features: u64,
    /// Words of each row in use.
    pub words: u32,
    /// `[Dimension; dimension::COUNT]`.
    pub dimensions: Vec<u8>,
    /// `[Entry]`.
    pub entries: Vec<u8>,
    /// `[Straight]`, one for each entry, where the features have `STRAIGHT`; then there are no rows.
    pub straight: Vec<u8>,
    /// `[Row]`.
    pub rows: Vec<u8>,
    /// `[u32]`: row of each directly indexed value, up to the last one of the dimensions in use.
    pub direct: Vec<u8>,
    /// `[Bound32]` or, for the IPv6 dimensions, `[Bound128]`, by dimension index; empty where unused.
    pub bounds: Vec<Vec<u8>>,
    pub large: LargeTables,
    /// `[Limit]`, by `Entry::setting` of entries that limit a rate.
    pub limits: Vec<u8>,
    /// `[Mark]`, by `Entry::setting` of entries that mark.
    pub marks: Vec<u8>,
    /// `[Pattern]`: bit `i` of the groups of payload dimensions says whether pattern `i` holds.
    pub patterns: Vec<u8>,
    /// Travels in [`Section::Patterns`](crate::Section::Patterns).
    #[serde(skip)]
    pub programs: MatchPrograms,
    /// Travels in [`Section::Steering`](crate::Section::Steering).
    #[serde(skip)]
    pub steering: Steering,
    /// The position of each limit that bans, and the ban's seconds. Travels in [`Section::Bans`](crate::Section::Bans).
    #[serde(skip)]
    pub bans: Vec<(u16, u32)>,
    /// The Drop entries that answer their packets, in ascending order. Travels in [`Section::Rejects`](crate::Section::Rejects).
    #[serde(skip)]
    pub rejects: Vec<u16>,
}

/// The decision trees of a node that has more entries than a row has bits. On other nodes, all fields are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeTables {
    /// The number of words in each row whose bits stand for entries.
    pub wide_words: u32,
    /// `[Bit]`.
    pub bits: Vec<u8>,
    /// `[u32]`: by entry, the first bit of the wide entries from it on.
    pub ranks: Vec<u8>,
    /// `[[u32; TREES]; family::COUNT]`.
    pub roots: Vec<u8>,
    /// `[Node]`.
    pub nodes: Vec<u8>,
    /// `[u32]`.
    pub children: Vec<u8>,
    /// `[RecordV4]`.
    pub records_v4: Vec<u8>,
    /// `[RecordV6]`.
    pub records_v6: Vec<u8>,
}
