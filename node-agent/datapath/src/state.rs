//! Data plane state that the agent persists so that it can trust the kernel's objects after a restart.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use sluice_plan::{Hash, Hook};

use crate::object::object;
use crate::slots::SlotTable;

/// The caller persists this after each apply, together with the plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub slots: SlotTable,
    /// The bucket region of each rate limit.
    pub regions: SlotTable,
    /// The index of each address set.
    #[serde(default)]
    pub set_places: SlotTable,
    /// The seed of the hash that maps keys to buckets, or 0 if none has been generated.
    pub limit_seed: u64,
    /// The programs of the active plan.
    #[serde(default)]
    pub programs: Vec<ProgramIdentity>,
}

/// The inputs of a program, and the tag that they produced.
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
    /// Generates an unpredictable seed, unless the state has one.
    pub(crate) fn seeded(mut self) -> State {
        if self.limit_seed == 0 {
            self.limit_seed = RandomState::new().build_hasher().finish();
        }
        self
    }

    /// Whether the state records no programs and no allocations.
    pub(crate) fn is_unused(&self) -> bool {
        State { limit_seed: 0, ..self.clone() } == State::default()
    }

    /// Returns the tag that a pinned program with this fingerprint must have. Returns `None` unless this build recorded one.
    pub(crate) fn trusted_tag(&self, hook: Hook, fingerprint: Hash) -> Option<[u8; 8]> {
        let object = object_hash(hook);
        let recorded = self
            .programs
            .iter()
            .find(|program| program.object == object && program.constants == fingerprint)?;
        Some(recorded.tag)
    }
}

impl ProgramIdentity {
    pub(crate) fn of(hook: Hook, fingerprint: Hash, tag: [u8; 8]) -> ProgramIdentity {
        ProgramIdentity { object: object_hash(hook), constants: fingerprint, tag }
    }
}

/// Returns the hash of the hook's object file. It is cached, because the file takes megabytes and each verification needs it.
fn object_hash(hook: Hook) -> Hash {
    static XDP_HASH: OnceLock<Hash> = OnceLock::new();
    static TC_HASH: OnceLock<Hash> = OnceLock::new();
    let hash = if hook == Hook::Xdp { &XDP_HASH } else { &TC_HASH };
    *hash.get_or_init(|| Hash::of(object(hook)))
}
