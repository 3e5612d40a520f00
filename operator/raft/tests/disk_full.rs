//! Tests the store on a small tmpfs that fills up.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use sluice_raft::{
    Bytes, Command, Options, Peers, ProposeError, Raft, Transport, Unreachable, bootstrap_or_join,
};

#[test]
fn full_disk_stops_commits_and_preserves_the_last_state() {
    on_a_small_disk(fill_and_free);
}

#[test]
fn replica_joins_the_existing_cluster_after_a_full_disk_is_freed() {
    on_a_small_disk(join_again);
}

#[tokio::test]
async fn zeroed_pages_are_reported_as_damage() {
    const PAGE_BYTES: usize = 4096;
    let dir = tempfile::tempdir().unwrap();
    let (raft, _) = open(dir.path()).await;
    raft.propose(plan("kept")).await.unwrap();
    raft.shutdown().await;
    let file = dir.path().join("raft.redb");
    let mut bytes = fs::read(&file).unwrap();
    bytes[PAGE_BYTES..].fill(0);
    fs::write(&file, bytes).unwrap();

    let error = Raft::open(dir.path(), Options::new(drop)).await.err();
    std::assert_matches!(error, Some(sluice_raft::OpenError::Damaged { .. }));
}

fn on_a_small_disk<F: Future<Output = ()>>(run: impl FnOnce(PathBuf) -> F + Send + 'static) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    // The mount namespace belongs to this thread and disappears with it.
    let entered = thread::spawn(move || {
        enter(&path)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(run(path));
        Ok::<_, nix::Error>(())
    });
    match entered.join().unwrap() {
        Ok(()) => {}
        Err(error) if std::env::var_os("SLUICE_SKIP_PRIVILEGED").is_some_and(|skip| skip == "1") => {
            eprintln!("skipped: no mount namespace: {error}");
        }
        Err(error) => {
            panic!("needs CAP_SYS_ADMIN to mount a small tmpfs ({error}); SLUICE_SKIP_PRIVILEGED=1 skips it")
        }
    }
}

async fn fill_and_free(dir: PathBuf) {
    let (raft, _) = open(&dir).await;
    let kept = raft.propose(plan("kept")).await.unwrap().epoch;
    let ballast = dir.join("ballast");
    fill(&ballast);
    raft.shutdown().await;

    let (raft, failed) = open(&dir).await;
    assert_eq!(raft.state().borrow().epoch, kept, "readable on a disk that is full already");
    let reason = loop {
        match raft.propose(plan(&"x".repeat(1 << 20))).await {
            Ok(_) => continue,
            Err(ProposeError::Stopped(reason)) => break reason,
            Err(other) => panic!("{other}"),
        }
    };
    assert!(reason.contains("No space left"), "{reason}");
    let fatal_error =
        tokio::task::spawn_blocking(move || failed.recv_timeout(Duration::from_secs(20))).await.unwrap();
    assert!(fatal_error.unwrap().contains("No space left"));
    let last = raft.state().borrow().clone();
    assert!(last.epoch >= kept);
    raft.shutdown().await;

    fs::remove_file(&ballast).unwrap();
    let (raft, _) = open(&dir).await;
    assert_eq!(*raft.state().borrow(), last, "what was shown is what is on disk");
    assert!(raft.propose(plan("after")).await.unwrap().epoch > last.epoch);
    raft.shutdown().await;
}

async fn join_again(mount: PathBuf) {
    let peers = |own: &str, other| Peers {
        own: own.to_owned(),
        all: vec!["first".to_owned(), "second".to_owned()],
        transport: Arc::new(To(other)),
    };
    let options = |peers| Options { peers: Some(peers), ..Options::new(drop) };
    let founded = tempfile::tempdir().unwrap();
    let first = Raft::open(founded.path(), options(peers("first", None))).await.unwrap();
    let (dir, peers) = (mount.join("second"), peers("second", Some(first.clone())));
    let ballast = mount.join("ballast");
    fill(&ballast);
    let refused = bootstrap_or_join(&dir, &peers).await.unwrap_err();
    assert!(refused.to_string().contains("No space left"), "{refused}");

    fs::remove_file(&ballast).unwrap();
    bootstrap_or_join(&dir, &peers).await.unwrap();
    let second = Raft::open(&dir, options(peers)).await.unwrap();
    assert_eq!(second.identity().cluster_id, first.identity().cluster_id, "it founded a cluster of its own");
    second.shutdown().await;
    first.shutdown().await;
}

/// A transport to the other replica, if one is running.
struct To(Option<Raft>);

impl Transport for To {
    fn call(&self, address: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, Unreachable>> {
        let (raft, unreached) = (self.0.clone(), Unreachable(address.to_owned()));
        async move { Ok(raft.ok_or(unreached)?.answer(&request).await) }.boxed()
    }
}

fn enter(dir: &Path) -> nix::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some("size=8m"))
}

fn fill(ballast: &Path) {
    use std::io::Write;
    let mut file = fs::File::create(ballast).unwrap();
    while file.write_all(&[0; 4096]).is_ok() {}
}

async fn open(dir: &Path) -> (Raft, mpsc::Receiver<String>) {
    let (sender, fatal_errors) = mpsc::channel();
    let raft = Raft::open(dir, Options::new(move |reason| drop(sender.send(reason)))).await.unwrap();
    (raft, fatal_errors)
}

fn plan(text: &str) -> Command {
    Command::PutPlans {
        classes: [("edge".into(), Bytes::copy_from_slice(text.as_bytes()))].into(),
        node_class: [("edge-1".to_owned(), "edge".into())].into(),
        rings: Bytes::new(),
        blobs: Default::default(),
    }
}
