//! The snapshot encoding of a state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use sluice_plan::{Epoch, Hash};

use super::codec::{self, Error};
use crate::state::{Plan, State};
use crate::{BlobCache, ClassKey, Step};

/// The prefix of a version 2 snapshot. Version 1 has no prefix and begins with an incarnation, which is never 0.
const VERSION: [u8; 2] = [0, 2];

pub fn encode(state: &State) -> Vec<u8> {
    [VERSION.as_slice(), &codec::encode(state)].concat()
}

pub fn decode(bytes: &[u8]) -> Result<State, Error> {
    match bytes.strip_prefix(&VERSION) {
        Some(state) => codec::decode("snapshot", state),
        None => codec::decode::<Version1>("snapshot", bytes).map(State::from),
    }
}

/// Version 1, which predates address sets.
#[derive(Deserialize)]
#[cfg_attr(test, derive(serde::Serialize))]
struct Version1 {
    epoch: Epoch,
    classes: BTreeMap<ClassKey, (Hash, Bytes)>,
    node_class: BTreeMap<String, ClassKey>,
    rings: Bytes,
    blobs: BTreeMap<String, Bytes>,
}

impl From<Version1> for State {
    fn from(snapshot: Version1) -> State {
        let Version1 { epoch, classes, node_class, rings, blobs } = snapshot;
        let plan = |(hash, bytes)| Plan { hash, bytes, sets: Vec::new() };
        State {
            epoch,
            classes: Arc::new(classes.into_iter().map(|(key, stored)| (key, plan(stored))).collect()),
            node_class: Arc::new(node_class),
            rings,
            blobs: blobs.into_iter().collect(),
            sets: Arc::default(),
            step: Step::default(),
            read: BlobCache::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::SetManifest;

    fn state() -> State {
        let plan = Plan { sets: vec!["bad".into()], ..Plan::new(Bytes::from_static(b"plan")) };
        State {
            classes: Arc::new([("edge".into(), plan)].into()),
            node_class: Arc::new([("node-1".to_owned(), "edge".into())].into()),
            blobs: [("index".to_owned(), Bytes::from_static(b"{}"))].into_iter().collect(),
            sets: Arc::new([("bad".to_owned(), SetManifest::new(Bytes::from_static(b"manifest")))].into()),
            ..State::default()
        }
    }

    #[test]
    fn snapshot_round_trips() {
        assert_eq!(decode(&encode(&state())).unwrap(), state());
        assert!(decode(&[0, 3]).is_err(), "of a later version");
    }

    #[test]
    fn version_1_snapshot_is_readable() {
        let State { epoch, classes, node_class, rings, blobs, .. } = state();
        let first = Version1 {
            epoch,
            classes: classes
                .iter()
                .map(|(key, plan)| (key.clone(), (plan.hash, plan.bytes.clone())))
                .collect(),
            node_class: (*node_class).clone(),
            rings,
            blobs: blobs.iter().map(|(key, bytes)| (key.clone(), bytes.clone())).collect(),
        };
        let read = decode(&codec::encode(&first)).unwrap();
        let plan = Plan::new(Bytes::from_static(b"plan"));
        assert_eq!((*read.classes).clone(), [("edge".into(), plan)].into());
        assert_eq!((read.node_class, read.blobs, read.sets.len()), (node_class, blobs, 0));
    }
}
