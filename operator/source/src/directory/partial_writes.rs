//! Tracks the files that a writer still has open, because the first half of a file is often valid on its own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

#[cfg(target_os = "linux")]
use notify::event::{AccessKind, AccessMode, ModifyKind};
#[cfg(target_os = "linux")]
use notify::{Event, EventKind};

use super::file::Stamp;

/// A writer that has been idle for this long probably never closes the file.
const MAX_WRITER_IDLE: Duration = Duration::from_secs(600);

/// The time of the last write to each open file, by canonical path.
#[derive(Clone, Debug, Default)]
pub struct PartialWrites(Arc<Mutex<BTreeMap<PathBuf, Instant>>>);

impl PartialWrites {
    /// Records an event. Returns true if a file may have changed.
    #[cfg(target_os = "linux")]
    pub fn note(&self, event: &Event) -> bool {
        if event.need_rescan() {
            // The lost events may include the closing of a file.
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

    /// Calls `read` if the file is complete and differs from `known`, and updates `known`.
    ///
    /// Discards the result if the file changed meanwhile. The writer's next event then causes another attempt.
    pub fn read_changed<T>(
        &self,
        file: &Path,
        known: &mut Option<Stamp>,
        read: impl FnOnce() -> T,
    ) -> Option<T> {
        let stamp = Stamp::of(file);
        let is_unchanged = stamp.is_some() && stamp == *known;
        if is_unchanged || self.is_open(file) {
            return None;
        }
        let contents = read();
        if Stamp::of(file) != stamp || self.is_open(file) {
            return None;
        }
        *known = stamp;
        Some(contents)
    }

    fn is_open(&self, file: &Path) -> bool {
        let Ok(file) = file.canonicalize() else { return false };
        self.files().get(&file).is_some_and(|last_write| last_write.elapsed() < MAX_WRITER_IDLE)
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
