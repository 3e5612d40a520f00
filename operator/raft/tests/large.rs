//! Tests commands that exceed the size limit of a log entry.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

use std::assert_matches;
use std::path::Path;

use sluice_raft::{Bytes, ClassPlan, Command, Options, ProposeError, Raft};

/// Returns a command with `classes` plans of 1 MiB each.
fn fleet(classes: u8, version: u8) -> Command {
    let class = |class: u8| {
        let plan = Bytes::from([vec![class], vec![version; 1 << 20]].concat());
        (format!("class-{class}").as_str().into(), ClassPlan { plan, sets: Vec::new() })
    };
    let node = |class: u8| (format!("node-{class}"), format!("class-{class}").as_str().into());
    Command::PutFleet {
        classes: (0..classes).map(class).collect(),
        node_class: (0..classes).map(node).collect(),
        rings: Bytes::new(),
        blobs: [("index".to_owned(), Bytes::from(vec![version]))].into(),
        sets: Default::default(),
    }
}

async fn open(dir: &Path) -> Raft {
    Raft::open(dir, Options::new(|reason| panic!("the store failed: {reason}"))).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_larger_than_a_log_entry_is_committed() {
    let dir = tempfile::tempdir().unwrap();
    let raft = open(dir.path()).await;
    let leadership = raft.lead().await.unwrap();
    let first = leadership.propose(fleet(3, 1)).await.unwrap().epoch;
    let large = leadership.propose(fleet(17, 2)).await.unwrap().epoch;
    assert!(large > first);
    let agreed = raft.state().borrow().clone();
    assert_eq!((agreed.epoch, agreed.classes.len(), agreed.node_class.len()), (large, 17, 17));
    assert_eq!(agreed.blobs.keys().collect::<Vec<_>>(), ["index"], "no part is left");
    assert_eq!(leadership.propose(fleet(17, 2)).await.unwrap().epoch, large, "the same plans");
    raft.shutdown().await;

    let raft = open(dir.path()).await;
    assert_eq!(*raft.state().borrow().clone(), *agreed, "read from the disk");
    let overtaken = leadership.propose(fleet(17, 3)).await.expect_err("another lead may have begun");
    assert_matches!(overtaken, ProposeError::NotLeader | ProposeError::Stopped(_), "{overtaken}");
    raft.shutdown().await;
}
