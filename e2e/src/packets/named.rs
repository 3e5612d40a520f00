//! Collects test frames under unique names.

use std::collections::BTreeSet;

#[derive(Clone, Debug)]
pub struct Named {
    pub name: String,
    pub frame: Vec<u8>,
}

/// Collects frames; names are unique.
#[derive(Default)]
pub(super) struct Corpus {
    frames: Vec<Named>,
    names: BTreeSet<String>,
}

impl Corpus {
    pub fn add(&mut self, name: impl Into<String>, frame: Vec<u8>) {
        let name = name.into();
        assert!(self.names.insert(name.clone()), "two frames are named {name:?}");
        self.frames.push(Named { name, frame });
    }

    pub fn into_frames(self) -> Vec<Named> {
        self.frames
    }
}
