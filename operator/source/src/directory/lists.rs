//! Reads the list files that address sets refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sluice_crds::{ConfigMapList, MAX_FEED_BYTES, XdpAddressSet};
use sluice_index::{Object, SourceError};
use sluice_policy::ListRef;
use sluice_sets::{AddressList, ListState, is_blank, read_columns, read_database, unpack};

use super::file::{Stamp, read_bytes};
use super::partial_writes::PartialWrites;
use crate::emptied::{has_comment, has_entries, is_declared_empty};
use crate::reading::Reading;

/// The last version of each list, by file name and settings.
#[derive(Debug, Default)]
pub struct Lists {
    files: BTreeMap<(String, Reading), (Option<Stamp>, ListState)>,
    /// The files whose last valid version had entries.
    pub(super) filled: BTreeSet<String>,
    /// The files that a writer still has open. They are read after it closes them.
    pub(super) unfinished: PartialWrites,
}

impl Lists {
    /// Returns the state of each list that these objects name, and reads those that have changed. Names are relative to `folder`.
    pub fn read<'a>(
        &mut self,
        folder: &Path,
        objects: impl Iterator<Item = &'a Object>,
    ) -> BTreeMap<ListRef, ListState> {
        let sets: Vec<&XdpAddressSet> = objects.filter_map(as_set).collect();
        let mut wanted = BTreeSet::new();
        for set in &sets {
            for file in &set.spec.files {
                wanted.insert((file.to_string(), Reading::of(&set.spec)));
            }
        }
        self.files.retain(|key, _| wanted.contains(key));
        // Forget that a file had entries only once it is deleted and no set names it.
        self.filled.retain(|file| folder.join(file).exists() || wanted.iter().any(|(name, _)| name == file));
        let mut states = BTreeMap::new();
        for (file, reading) in wanted {
            let state = self.refresh(folder, &file, &reading);
            states.insert(reading.key(ListRef::File(file)), state);
        }
        for set in sets {
            for ConfigMapList { namespace, name, key } in set.spec.config_maps.iter().cloned() {
                let fault = "ConfigMaps are not available in directory mode: save the list to a file and add it to files";
                let state = ListState { fault: Some(fault.to_owned()), ..ListState::default() };
                states.insert(Reading::of(&set.spec).key(ListRef::ConfigMap { namespace, name, key }), state);
            }
        }
        states
    }

    /// Reads the file if it has changed, and returns its state. A fault keeps the last valid list.
    fn refresh(&mut self, folder: &Path, file: &str, reading: &Reading) -> ListState {
        let (stamp, state) = self.files.entry((file.to_owned(), reading.clone())).or_default();
        let path = folder.join(file);
        let was_filled = self.filled.contains(file);
        match self.unfinished.read_changed(&path, stamp, || read_file(&path, reading, was_filled)) {
            Some(Ok(list)) => {
                if has_entries(&list) {
                    self.filled.insert(file.to_owned());
                } else {
                    self.filled.remove(file);
                }
                *state = ListState { good: Some(Arc::new(list)), ..ListState::default() };
            }
            Some(Err(fault)) => state.fault = Some(fault),
            None => {}
        }
        state.clone()
    }

    /// Returns the paths of the lists that were read last.
    pub fn paths(&self, folder: &Path) -> impl Iterator<Item = PathBuf> {
        self.files.keys().map(move |(file, _)| folder.join(file))
    }

    pub fn problems(&self, folder: &Path) -> Vec<SourceError> {
        let problems = self.files.iter().filter_map(|((file, _), (_, state))| {
            Some(SourceError {
                place: folder.join(file).display().to_string(),
                message: state.fault.clone()?,
            })
        });
        problems.collect()
    }
}

fn as_set(object: &Object) -> Option<&XdpAddressSet> {
    match object {
        Object::Set(set) => Some(set),
        Object::Filter(_)
        | Object::Balancer(_)
        | Object::Protection(_)
        | Object::BgpPeer(_)
        | Object::AddressPool(_) => None,
    }
}

fn read_file(file: &Path, reading: &Reading, was_filled: bool) -> Result<AddressList, String> {
    let bytes = read_bytes(file, MAX_FEED_BYTES).map_err(|problem| problem.message)?;
    let bytes = unpack(&bytes, MAX_FEED_BYTES).map_err(|fault| fault.to_string())?;
    // A full disk, a crash or a failed download leaves such a file.
    if is_blank(&bytes) {
        return Err("the file is empty: for an empty list, write the line # none".to_owned());
    }
    let read = if reading.is_database { read_database } else { read_columns };
    let list = read(&bytes, &reading.columns).map_err(|fault| fault.to_string())?;
    // `[]` may be the result of a failed download, so an empty list needs the line `# none`. If the last version was empty too,
    // any comment is enough.
    let is_intended = || is_declared_empty(&bytes) || (!was_filled && has_comment(&bytes));
    if !has_entries(&list) && !is_intended() {
        return Err("the file has no entries: for an empty list, write the line # none".to_owned());
    }
    Ok(list)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn naming(files: &[&str]) -> Object {
        let mut set = XdpAddressSet::new("set", Default::default());
        set.spec.files = files.iter().map(|file| (*file).into()).collect();
        Object::Set(set)
    }

    #[test]
    fn a_file_without_entries_needs_a_comment() {
        let place = tempfile::tempdir().expect("a directory");
        let file = place.path().join("list");
        for (text, is_read) in
            [("[]", false), (r#"{"prefixes":[]}"#, false), (",,\n", false), ("# none\n", true)]
        {
            fs::write(&file, text).expect("written");
            assert_eq!(read_file(&file, &Reading::default(), false).is_ok(), is_read, "{text}");
        }
    }

    #[test]
    fn a_broken_list_keeps_its_last_valid_version_and_names_the_line() {
        let place = tempfile::tempdir().expect("a directory");
        let (folder, file) = (place.path(), place.path().join("lists/a.txt"));
        fs::create_dir(folder.join("lists")).expect("made");
        fs::write(&file, "192.0.2.0/24\n198.51.100.7 # one\n").expect("written");
        let (mut lists, objects) = (Lists::default(), [naming(&["lists/a.txt", "missing.txt"])]);
        let key = |name: &str| ListRef::File(name.to_owned());
        let states = lists.read(folder, objects.iter());
        let good = states[&key("lists/a.txt")].good.clone().expect("read");
        assert_eq!((good.entries, &states[&key("lists/a.txt")].fault), (2, &None));
        assert!(states[&key("missing.txt")].fault.is_some());
        assert!(lists.paths(folder).any(|path| path == file));
        fs::write(&file, "192.0.2.0/24\nnonsense\n").expect("written");
        let states = lists.read(folder, objects.iter());
        let state = &states[&key("lists/a.txt")];
        assert_eq!(state.good.as_ref(), Some(&good));
        assert!(state.fault.as_ref().expect("a fault").starts_with("line 2: \"nonsense\""));
        let problems: Vec<String> = lists.problems(folder).iter().map(ToString::to_string).collect();
        assert!(problems[0].contains("lists/a.txt: line 2"), "{problems:?}");
        assert!(lists.read(folder, [].into_iter()).is_empty() && lists.files.is_empty());
    }

    #[test]
    fn a_list_without_addresses_must_be_marked_as_intended() {
        let place = tempfile::tempdir().expect("a directory");
        let (mut lists, objects) = (Lists::default(), [naming(&["a.txt"])]);
        for (text, entries, is_sound) in [
            ("# Nothing yet\n", 0, true),
            ("192.0.2.7\n", 1, true),
            ("\n", 1, false),
            ("# Generated\n", 1, false),
            ("# none\n", 0, true),
            ("", 0, false),
        ] {
            fs::write(place.path().join("a.txt"), text).expect("written");
            let states = lists.read(place.path(), objects.iter());
            let state = &states[&ListRef::File("a.txt".to_owned())];
            let good = state.good.as_ref().expect("read once");
            assert_eq!((good.entries, state.fault.is_none()), (entries, is_sound), "{text:?}");
        }
    }
}
