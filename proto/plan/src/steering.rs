//! The parts of filters that need more than the classifier: redirects, shaping, queue rules and offloaded rules.

use serde::{Deserialize, Serialize};

use crate::flower::FlowerFilter;
use crate::{Hash, QueueRule};

/// Rules in Audit mode have nothing here. Each `u16` is the position of a filter in the plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Steering {
    /// By `Entry::setting` of the entries that redirect.
    pub redirects: Vec<Redirect>,
    /// By `Entry::setting` of the entries that shape.
    pub shapes: Vec<Shape>,
    pub queue_rules: Vec<(u16, Vec<QueueRule>)>,
    /// These filters have no entries and attach no program.
    pub offloads: Vec<(u16, Vec<FlowerFilter>)>,
}

impl Steering {
    pub fn is_empty(&self) -> bool {
        *self == Steering::default()
    }

    pub fn is_offloaded(&self, filter: usize) -> bool {
        self.offloads.iter().any(|(position, _)| usize::from(*position) == filter)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    pub filter: u16,
    pub target: RedirectTarget,
    pub fallback_drops: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RedirectTarget {
    Interface(String),
    Socket(String),
}

impl RedirectTarget {
    /// Identifies the target in pinned maps, so it must stay the same in every release.
    pub fn id(&self) -> u64 {
        let kind_and_name = match self {
            RedirectTarget::Interface(name) => format!("interface/{name}"),
            RedirectTarget::Socket(name) => format!("socket/{name}"),
        };
        // The id is the first eight bytes of the hash, as a big-endian number.
        Hash::of(kind_and_name.as_bytes()).0[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    pub filter: u16,
    pub bytes_per_second: u64,
    pub queue_bytes: u32,
}
