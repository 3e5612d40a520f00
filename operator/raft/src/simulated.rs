//! Support for simulations: replicas with in-memory disks on one thread, and seeded election timeouts.

use crate::peers::Peers;
pub use crate::seeded_runtime::{Runtime, SeededRng, seed};
pub use crate::store::disk::Disk;
use crate::store::{self, Location};
use crate::{OpenError, Options, Raft, bootstrap};

/// Like [`bootstrap_or_join`](crate::bootstrap_or_join), on a simulated disk.
pub async fn found_or_join(disk: &Disk, peers: &Peers) -> Result<(), OpenError> {
    if disk.is_empty() {
        let identity = bootstrap::identity(peers).await;
        store::make(&Location::Simulated(disk.clone()), &identity)?;
    }
    Ok(())
}

/// Like [`Raft::open`], on a simulated disk.
pub async fn open(disk: &Disk, options: Options) -> Result<Raft, OpenError> {
    Raft::start(store::open(&Location::Simulated(disk.clone()), None)?, options).await
}
