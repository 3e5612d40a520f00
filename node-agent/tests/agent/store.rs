//! Tests the store with real files: restarts, corruption and a full disk.
#![allow(clippy::unwrap_used, reason = "test helpers also fail by panicking")]

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;

use bytes::Bytes;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use sluice_agent::store::{Error, IDENTITY, Identity, Key, PLAN, SETS, Store, StoredPlan};
use sluice_plan::{Epoch, Failsafe, Hash, NodePlan, Schema};

fn plan(rate: u32) -> StoredPlan {
    let failsafe = Failsafe { packets_per_second: rate, ..Failsafe::default() };
    StoredPlan::new(
        Epoch { incarnation: 1, term: 2, index: u64::from(rate) },
        &NodePlan { failsafe, ..NodePlan::default() },
    )
}

#[test]
fn records_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    const COUNT: Key<u64> = Key::new("count");
    {
        let store = Store::open(dir.path()).unwrap();
        assert_eq!(store.get(PLAN).unwrap(), None);
        store.put(PLAN, &plan(1)).unwrap();
        store.put(COUNT, &3).unwrap();
    }
    let store = Store::open(dir.path()).unwrap();
    let stored = store.get(PLAN).unwrap().expect("the plan was stored");
    assert_eq!(stored.plan(Schema::NEWEST).expect("the plan decodes").failsafe.packets_per_second, 1);
    assert_eq!(store.get(COUNT).unwrap(), Some(3));
    store.remove(COUNT).unwrap();
    assert_eq!(store.get(COUNT).unwrap(), None);
}

#[test]
fn failed_update_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    store.put(PLAN, &plan(1)).unwrap();
    let failed = store.update(|update| {
        update.put(&SETS, &[("bad".to_owned(), vec![7])].into())?;
        update.put(&PLAN, &plan(2))?;
        Err(Error::InUse { path: "any path".into() })
    });
    assert!(failed.is_err());
    assert_eq!(store.get(PLAN).unwrap(), Some(plan(1)));
    assert_eq!(store.get(SETS).unwrap(), None);
}

#[test]
fn private_key_is_owner_only_and_not_logged() {
    let dir = tempfile::tempdir().unwrap();
    let state = dir.path().join("state");
    let store = Store::open(&state).unwrap();
    let identity = Identity {
        certificate: "c".into(),
        private_key: "secret".into(),
        authorities: "a".into(),
        not_after: 1,
    };
    store.put(IDENTITY, &identity).unwrap();
    assert!(!format!("{identity:?}").contains("secret"));
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&state), mode(&state.join("agent.redb"))), (0o700, 0o600));
}

#[test]
fn second_agent_cannot_open_a_locked_store() {
    let dir = tempfile::tempdir().unwrap();
    let _first = Store::open(dir.path()).unwrap();
    let error = Store::open(dir.path()).err().expect("the file is locked");
    assert_matches!(error, Error::InUse { .. }, "{error}");
}

#[test]
fn corrupt_file_is_rejected_and_then_set_aside() {
    for corruption in [Corruption::Garbage, Corruption::FlippedPage] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.redb");
        Store::open(dir.path()).unwrap().put(PLAN, &plan(7)).unwrap();
        corruption.apply(&path);
        let error = Store::open(dir.path()).err().expect("corruption is detected");
        assert_matches!(error, Error::Corrupt { .. }, "{corruption:?}: {error:?}");
        let corrupt_bytes = std::fs::read(&path).unwrap();
        let (_store, stored) =
            sluice_agent::store::open_or_replace(dir.path(), |store| store.get(PLAN)).unwrap();
        assert_eq!(stored, None);
        assert_eq!(std::fs::read(path.with_added_extension("damaged-1")).unwrap().len(), corrupt_bytes.len());
    }
}

#[test]
fn record_of_the_wrong_type_is_reported_as_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    store.put(Key::<u8>::new("plan"), &9).unwrap();
    assert_matches!(store.get(PLAN), Err(Error::Corrupt { .. }));
}

#[test]
fn shards_persist_until_they_are_pruned() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let shard = |text: &'static str| (Hash::of(text.as_bytes()), Bytes::from_static(text.as_bytes()));
    let (first, second, third) = (shard("one"), shard("two"), shard("three"));
    let all = [first.0, second.0, third.0];
    assert_eq!(store.missing_shards(&all).unwrap(), all);
    assert_eq!(store.shards(&all).unwrap(), [None, None, None]);
    store.retain_shards(&BTreeSet::new()).unwrap();
    store.put_shards(&[first.clone(), second.clone()]).unwrap();
    assert_eq!(store.missing_shards(&all).unwrap(), [third.0]);
    drop(store);
    let store = Store::open(dir.path()).unwrap();
    assert_eq!(store.shards(&all).unwrap(), [Some(first.1), Some(second.1.clone()), None]);
    store.retain_shards(&[second.0].into()).unwrap();
    assert_eq!(store.shards(&all).unwrap(), [None, Some(second.1), None]);
}

/// Mounts an 8 MiB tmpfs that only this thread sees.
fn mount_small_disk(dir: &Path) {
    unshare(CloneFlags::CLONE_NEWNS)
        .expect("a mount namespace needs root; SLUICE_SKIP_PRIVILEGED=1 skips this");
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
    mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some("size=8m")).unwrap();
}

fn remount(dir: &Path, flags: MsFlags) {
    mount(None::<&str>, dir, None::<&str>, MsFlags::MS_REMOUNT | flags, None::<&str>).unwrap();
}

#[test]
fn store_works_in_memory_while_the_disk_is_full() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    mount_small_disk(dir.path());
    let store = Store::open(dir.path()).unwrap();
    store.put(PLAN, &plan(1)).unwrap();
    assert_eq!(store.fault(), None);

    let filler = dir.path().join("filler");
    fs::write(&filler, vec![0; 8 << 20]).expect_err("the file fills the disk");
    let shard = Bytes::from(vec![1; 3 << 19]);
    let hash = Hash::of(&shard);
    store.put_shards(&[(hash, shard.clone())]).unwrap();
    assert!(store.fault().unwrap().contains("no space for"));
    assert_eq!(store.get(PLAN).unwrap(), Some(plan(1)));
    store.put(PLAN, &plan(2)).unwrap();
    assert_matches!(store.save(), Err(Error::DiskFull { .. }));
    assert_matches!(Store::open(dir.path()).err(), Some(Error::InUse { .. }));

    fs::remove_file(&filler).unwrap();
    store.save().unwrap();
    assert_eq!(store.fault(), None);
    drop(store);
    let store = Store::open(dir.path()).unwrap();
    assert_eq!(store.get(PLAN).unwrap(), Some(plan(2)));
    assert!(store.shards(&[hash]).unwrap() == [Some(shard)]);
}

#[test]
fn store_opens_on_a_read_only_disk() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    for (corruption, expected) in [(None, Some(plan(7))), (Some(Corruption::Garbage), None)] {
        let dir = tempfile::tempdir().unwrap();
        mount_small_disk(dir.path());
        Store::open(dir.path()).unwrap().put(PLAN, &plan(7)).unwrap();
        if let Some(corruption) = corruption {
            corruption.apply(&dir.path().join("agent.redb"));
        }
        remount(dir.path(), MsFlags::MS_RDONLY);
        let (store, stored) =
            sluice_agent::store::open_or_replace(dir.path(), |store| store.get(PLAN)).unwrap();
        assert_eq!(stored, expected);
        assert!(store.fault().unwrap().contains("Read-only file system"));
        store.put(PLAN, &plan(8)).unwrap();

        remount(dir.path(), MsFlags::empty());
        store.save().unwrap();
        drop(store);
        assert_eq!(Store::open(dir.path()).unwrap().get(PLAN).unwrap(), Some(plan(8)));
        assert_eq!(dir.path().join("agent.redb.damaged-1").exists(), corruption.is_some());
    }
}

#[derive(Clone, Copy, Debug)]
enum Corruption {
    Garbage,
    FlippedPage,
}

impl Corruption {
    fn apply(self, path: &Path) {
        match self {
            Corruption::Garbage => fs::write(path, vec![0x5a; 1 << 16]).unwrap(),
            Corruption::FlippedPage => flip(path, &sluice_plan::encode(&plan(7))),
        }
    }
}

/// Flips one bit in each occurrence of `needle` in the file.
fn flip(path: &Path, needle: &[u8]) {
    let bytes = fs::read(path).unwrap();
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    let mut hits = 0;
    for at in (0..bytes.len() - needle.len()).filter(|at| bytes[*at..].starts_with(needle)) {
        file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
        hits += 1;
    }
    assert!(hits > 0, "the record is in the file");
}
