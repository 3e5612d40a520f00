//! Files that somebody is still writing: half a list is a list, too.

use std::collections::BTreeMap;
use std::path::{self, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use notify::event::{AccessKind, AccessMode, ModifyKind};
use notify::{Event, EventKind};

/// A writer may think for long between two lines. Who has written nothing for so long keeps the file open for good.
const FORGOTTEN: Duration = Duration::from_secs(600);

/// By path, when each was written to last.
#[derive(Clone, Debug, Default)]
pub struct PartialWrites(Arc<Mutex<BTreeMap<PathBuf, Instant>>>);

impl PartialWrites {
    /// True if something may be another than it was.
    pub fn note(&self, event: &Event) -> bool {
        if event.need_rescan() {
            // The end of a writer may be among what was lost.
            self.files().clear();
        }
        match event.kind {
            EventKind::Modify(ModifyKind::Data(_)) => {
                let now = Instant::now();
                self.files().extend(event.paths.iter().map(|file| (file.clone(), now)));
            }
            EventKind::Access(AccessKind::Close(AccessMode::Write))
            | EventKind::Modify(ModifyKind::Name(_))
            | EventKind::Remove(_) => self.files().retain(|file, _| !event.paths.contains(file)),
            EventKind::Access(_) => return false,
            _ => {}
        }
        true
    }

    pub fn has(&self, file: &Path) -> bool {
        // Events name whole paths.
        let file = path::absolute(file).unwrap_or_default();
        self.files().get(&file).is_some_and(|written| written.elapsed() < FORGOTTEN)
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
