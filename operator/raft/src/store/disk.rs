//! An in-memory disk with the faults of a real one. A power loss can drop any part of the unsynced writes, and the disk can be
//! full, slow or broken.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use redb::{BackendError, Database, StorageBackend};

use crate::seeded_runtime::SeededRng;

/// The unit of atomic writes, in bytes.
const SECTOR_BYTES: usize = 512;

/// A disk that outlives the replica that uses it.
#[derive(Clone, Debug, Default)]
pub struct Disk(Arc<Mutex<Image>>);

#[derive(Debug, Default)]
struct Image {
    cached: Vec<u8>,
    synced: Vec<u8>,
    /// The offset and data of each write since the last sync.
    unsynced: Vec<(usize, Vec<u8>)>,
    syncs: usize,
    /// The disk fails until the next reboot after this many syncs.
    fails_after: Option<usize>,
    /// The duration of each commit.
    delay: Duration,
    full: bool,
    opens: u64,
    /// The handle that has the disk open. Like a file lock, it is exclusive and a power loss releases it.
    holder: Option<u64>,
}

/// An open handle to the disk.
#[derive(Debug)]
struct Open {
    disk: Disk,
    id: u64,
}

impl Disk {
    pub fn is_empty(&self) -> bool {
        self.lock().cached.is_empty()
    }

    /// Simulates a power loss and a restart.
    pub fn reboot(&self) {
        let mut image = self.lock();
        image.tear();
        image.holder = None;
        image.fails_after = None;
        image.syncs = 0;
    }

    /// Replaces the disk with an empty one.
    pub fn replace(&self) {
        let mut image = self.lock();
        *image = Image { opens: image.opens, ..Image::default() };
    }

    /// Makes the disk full, or frees it again.
    pub fn fill(&self, full: bool) {
        self.lock().full = full;
    }

    /// Sets the duration of each later commit.
    pub fn slow(&self, delay: Duration) {
        self.lock().delay = delay;
    }

    pub fn fail_after(&self, syncs: usize) {
        let mut image = self.lock();
        image.fails_after = Some(syncs + image.syncs);
    }

    pub fn syncs(&self) -> usize {
        self.lock().syncs
    }

    pub fn delay(&self) -> Duration {
        self.lock().delay
    }

    pub fn open(&self) -> Result<Database, redb::DatabaseError> {
        let open = Open { disk: self.clone(), id: self.hold()? };
        Database::builder().create_with_backend(open)
    }

    fn hold(&self) -> Result<u64, redb::DatabaseError> {
        let mut image = self.lock();
        if image.holder.is_some() {
            return Err(redb::DatabaseError::DatabaseAlreadyOpen);
        }
        image.opens += 1;
        image.holder = Some(image.opens);
        Ok(image.opens)
    }

    fn lock(&self) -> MutexGuard<'_, Image> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Image {
    /// Keeps or drops the unsynced length and each unsynced sector at random, regardless of their order.
    fn tear(&mut self) {
        if SeededRng.random_bool(0.5) {
            self.synced.resize(self.cached.len(), 0);
        }
        for (start, data) in self.unsynced.drain(..) {
            for (at, sector) in (start..).step_by(SECTOR_BYTES).zip(data.chunks(SECTOR_BYTES)) {
                if let Some(target) = self.synced.get_mut(at..at + sector.len())
                    && SeededRng.random_bool(0.5)
                {
                    target.copy_from_slice(sector);
                }
            }
        }
        self.cached = self.synced.clone();
    }
}

impl Open {
    fn image(&self) -> io::Result<MutexGuard<'_, Image>> {
        let image = self.disk.lock();
        if image.holder == Some(self.id) { Ok(image) } else { Err(io::Error::other("the power went off")) }
    }
}

impl StorageBackend for Open {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.image()?.cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let image = self.image()?;
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let stored = image.cached.get(start..start + out.len());
        out.copy_from_slice(stored.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut image = self.image()?;
        let len = usize::try_from(len).map_err(io::Error::other)?;
        if image.full && len > image.cached.len() {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        image.cached.resize(len, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut image = self.image()?;
        if image.full || image.fails_after.is_some_and(|syncs| image.syncs >= syncs) {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        image.syncs += 1;
        image.synced = image.cached.clone();
        image.unsynced.clear();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut image = self.image()?;
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let target = image.cached.get_mut(start..start + data.len());
        target.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?.copy_from_slice(data);
        image.unsynced.push((start, data.to_vec()));
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.image()?.holder = None;
        Ok(())
    }
}
