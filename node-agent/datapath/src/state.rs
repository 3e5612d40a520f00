//! Data plane state that the agent persists so that it can trust the kernel's objects after a restart.

use std::hash::{BuildHasher, Hasher, RandomState};

use serde::{Deserialize, Serialize};
use sluice_plan::{Hash, Hook};

use crate::object::object;
use crate::slots::SlotTable;

/// Plain data; the caller persists it after each apply, together with the plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub slots: SlotTable,
    /// Whose region of buckets is which.
    pub regions: SlotTable,
    /// Whose place in the map of address sets is which.
    #[serde(default)]
    pub set_places: SlotTable,
    /// Of the hash by which keys find their bucket; 0 before there is one.
    pub limit_seed: u64,
    /// In force.
    #[serde(default)]
    pub programs: Vec<ProgramIdentity>,
}

/// What a program was made from, and what became of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProgramIdentity {
    /// Hash of the object file that it came from.
    pub object: Hash,
    /// Hash of its constants and its generated code.
    pub constants: Hash,
    /// The kernel's hash over its instructions.
    pub tag: [u8; 8],
}

impl State {
    /// With a seed that nobody outside can know.
    pub(crate) fn seeded(mut self) -> State {
        if self.limit_seed == 0 {
            self.limit_seed = RandomState::new().build_hasher().finish();
        }
        self
    }

    /// Nothing was ever put in force.
    pub(crate) fn is_unused(&self) -> bool {
        State { limit_seed: 0, ..self.clone() } == State::default()
    }

    /// Returns the tag that a pinned program with this fingerprint must have. Returns `None` unless this build recorded one.
    pub(crate) fn trusted_tag(&self, hook: Hook, fingerprint: Hash) -> Option<[u8; 8]> {
        let wanted = ProgramIdentity::of(hook, fingerprint, [0; 8]);
        let known =
            self.programs.iter().find(|known| ProgramIdentity { tag: wanted.tag, ..**known } == wanted);
        known.map(|program| program.tag)
    }
}

impl ProgramIdentity {
    pub(crate) fn of(hook: Hook, fingerprint: Hash, tag: [u8; 8]) -> ProgramIdentity {
        ProgramIdentity { object: object_hash(hook), constants: fingerprint, tag }
    }
}

fn object_hash(hook: Hook) -> Hash {
    Hash::of(object(hook))
}
