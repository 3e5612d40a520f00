//! Identifies the constants and the generated code of a program, so that a restarted agent can trust an attached one.

use std::hash::{Hash as _, Hasher};

use sluice_abi::Config;
use sluice_plan::{Hash, NodePlan};

use super::fast_path::FastPath;

/// Fingerprints are comparable only within one build.
pub(super) fn fingerprint(plan: &NodePlan, config: &Config, fast_path: Option<&FastPath>) -> Hash {
    let mut bytes = FieldBytes(bytemuck::bytes_of(config).to_vec());
    fast_path.hash(&mut bytes);
    bytes.write(&sluice_plan::encode(&plan.filters.tables.programs));
    Hash::of(&bytes.0)
}

/// Collects the bytes of a value's fields, because the 64 bits of a [`Hasher`] are too few.
struct FieldBytes(Vec<u8>);

impl Hasher for FieldBytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        unreachable!("`Hash::hash` only writes")
    }
}
