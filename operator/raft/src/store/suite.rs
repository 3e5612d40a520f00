//! Runs openraft's storage test suite.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::{LogStore, StateMachine, Stop};
use crate::config::TypeConfig;

struct Builder;

/// Dropped after the store. It stops the writer and then removes the files.
struct Guard {
    stop: Option<Stop>,
    _dir: TempDir,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.stop.take().expect("stopped once").stop();
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = super::open(&super::Location::Directory(dir.path()), None).expect("a fresh store opens");
        Ok((Guard { stop: Some(store.stop), _dir: dir }, store.log, store.machine))
    }
}

#[tokio::test]
async fn store_passes_the_openraft_suite() {
    Suite::test_all(Builder).await.unwrap();
}
