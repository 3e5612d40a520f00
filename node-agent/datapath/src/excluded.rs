//! Records which filters are left out of the programs that are attached.
//!
//! Each record is an empty directory on the bpf file system. It therefore survives an agent restart and ends at a reboot, as the
//! links do.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use sluice_plan::{FilterPart, Hash, NodePlan};

use crate::error::{Context, Result};
use crate::program::remove_dir;
use crate::select::Selection;

pub struct ExcludedFilters {
    dir: PathBuf,
    records: BTreeSet<String>,
}

impl ExcludedFilters {
    pub fn open(dir: PathBuf) -> ExcludedFilters {
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let records = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        ExcludedFilters { dir, records }
    }

    pub fn contains(&self, ifindex: u32, filter: &FilterPart) -> bool {
        self.records.contains(&record(ifindex, filter))
    }

    /// Replaces all records with the exclusions of these selections.
    pub fn replace<'a>(
        &mut self,
        plan: &NodePlan,
        selections: impl Iterator<Item = &'a Selection>,
    ) -> Result<()> {
        let mut records = BTreeSet::new();
        for Selection { interface, excluded, .. } in selections {
            let filters = excluded.iter().map(|exclusion| &plan.filters.parts[exclusion.filter]);
            records.extend(filters.map(|filter| record(interface.ifindex, filter)));
        }
        for path in records.iter().map(|name| self.dir.join(name)) {
            fs::create_dir_all(&path).context(|| format!("creating {}", path.display()))?;
        }
        for name in self.records.difference(&records) {
            remove_dir(&self.dir.join(name))?;
        }
        self.records = records;
        Ok(())
    }
}

/// The uid is hashed because bpffs does not allow dots in names.
fn record(ifindex: u32, filter: &FilterPart) -> String {
    format!("{ifindex}-{}", Hash::of(filter.policy.uid.as_bytes()).short())
}
