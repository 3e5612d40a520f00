//! Reads the whole directory, and remembers the last valid version of each file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sluice_index::{Desired, Object, ObjectKey, Problem};
use sluice_plan::Fleet;
use sluice_sets::is_blank;

use super::file::{MAX_FILE_BYTES, Stamp, read_text};
use super::history::{History, HistoryFile};
use super::lists::Lists;
use super::parse::{Document, parse_documents, parse_fleet};
use super::partial_writes::PartialWrites;
use super::skipped::{EXTENSIONS, SkippedFiles, is_hidden};
use crate::emptied::says_none;
use crate::yaml::Origin;

/// Of a directory, what is no policy but the fleet configuration.
pub const FLEET_FILE: &str = "fleet.yaml";

const EMPTY: &str = "the file is empty, as after a failed script, so its last valid version stays active: delete the \
                     file, or write the line # none";

/// A directory and what was last read of it.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    files: BTreeMap<PathBuf, FileState>,
    lists: Lists,
    skipped: SkippedFiles,
    /// `None` while it was never read.
    fleet: Option<Fleet>,
    /// Set by the first reading: files that break or come later hold nothing that was in force before.
    started: bool,
    /// The objects that this process has read. It is filled only while some file is unread.
    seen: BTreeSet<ObjectKey>,
    /// The file that provides each object.
    owners: BTreeMap<ObjectKey, PathBuf>,
    /// Offline commands have none.
    history: Option<HistoryFile>,
}

#[derive(Debug, Default)]
struct FileState {
    stamp: Option<Stamp>,
    good: Vec<(ObjectKey, Arc<Object>, Origin)>,
    /// The file has been invalid or empty since this process started, so its objects are unknown.
    unread: bool,
    /// The last valid version had objects or settings.
    is_filled: bool,
    /// The file has lost its contents. This is no problem for offline commands, which have no earlier version.
    is_emptied: bool,
    problems: Vec<Problem>,
}

impl Directory {
    pub fn new(path: impl Into<PathBuf>) -> Directory {
        Directory {
            path: path.into(),
            files: BTreeMap::new(),
            lists: Lists::default(),
            skipped: SkippedFiles::default(),
            fleet: None,
            started: false,
            seen: BTreeSet::new(),
            owners: BTreeMap::new(),
            history: None,
        }
    }

    /// Continues from the history that an earlier process has saved in `file`, and keeps that file up to date.
    pub(super) fn with_history(path: &Path, file: PathBuf) -> Directory {
        let (mut directory, history) = (Directory::new(path), HistoryFile::open(file));
        for name in &history.saved.files {
            let file = path.join(name);
            let state = FileState { is_filled: true, unread: !is_fleet(&file), ..FileState::default() };
            directory.files.insert(file, state);
        }
        directory.lists.filled.clone_from(&history.saved.lists);
        directory.owners =
            history.saved.owners.iter().map(|(key, name)| (key.clone(), path.join(name))).collect();
        directory.history = Some(history);
        directory
    }

    fn save_history(&mut self) {
        let Some(history) = &mut self.history else { return };
        let name = |file: &Path| file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let filled = self.files.iter().filter(|(_, state)| state.is_filled);
        history.save(History {
            files: filled.map(|(file, _)| name(file)).collect(),
            lists: self.lists.filled.clone(),
            owners: self.owners.iter().map(|(key, file)| (key.clone(), name(file))).collect(),
        });
    }

    /// Reads what changed since the last call.
    ///
    /// # Errors
    /// The directory itself cannot be listed; the caller then keeps the last desired state.
    pub fn read(&mut self) -> io::Result<Desired> {
        let found = policy_files(&self.path)?;
        self.files.retain(|file, _| found.contains(file));
        if !found.iter().any(|file| is_fleet(file)) {
            self.fleet = Some(Fleet::default());
        }
        for file in found {
            self.read_file(&file);
        }
        self.started = true;
        let (objects, duplicates) = self.merge();
        let mut problems: Vec<Problem> =
            self.files.values().flat_map(|state| state.problems.clone()).collect();
        problems.extend(duplicates);
        let lists = self.lists.read(&self.path, objects.values().map(AsRef::as_ref));
        problems.extend(self.lists.problems(&self.path));
        self.save_history();
        let partial = self.files.values().any(|state| state.unread);
        let removed = if partial { self.removed(&objects) } else { BTreeSet::new() };
        let fleet = self.fleet.clone();
        let listed = u64::MAX;
        Ok(Desired {
            synced: true,
            objects,
            lists,
            partial,
            removed,
            problems,
            fleet,
            listed,
            ..Desired::default()
        })
    }

    /// Returns the objects that this process has seen disappear, unless they may have moved into an unreadable file. An empty
    /// placeholder file therefore does not block deletions.
    fn removed(&mut self, objects: &BTreeMap<ObjectKey, Arc<Object>>) -> BTreeSet<ObjectKey> {
        self.seen.extend(objects.keys().cloned());
        if self.files.values().any(FileState::blocks_deletions) {
            return BTreeSet::new();
        }
        self.seen.iter().filter(|key| !objects.contains_key(key)).cloned().collect()
    }

    /// Like [`Directory::read`], and also reports skipped files, empty files and blocked deletions, for the operator's status.
    pub(super) fn read_for_status(&mut self) -> io::Result<Desired> {
        let mut desired = self.read()?;
        let blocks_deletions = |(file, _): (&PathBuf, _)| {
            Problem {
            place: file.display().to_string(),
            message: "has been unreadable since the operator started and may hold any object, so all deletions wait: \
                      correct or remove the file"
                .to_owned(),
        }
        };
        let emptied = |(file, _): (&PathBuf, _)| Problem {
            place: file.display().to_string(),
            message: EMPTY.to_owned(),
        };
        desired.problems.extend(self.files.iter().filter(|(_, state)| state.is_emptied).map(emptied));
        desired
            .problems
            .extend(self.files.iter().filter(|(_, state)| state.blocks_deletions()).map(blocks_deletions));
        desired.problems.extend(self.skipped_files());
        Ok(desired)
    }

    /// Names the files that hold policies but are not read.
    pub fn skipped_files(&mut self) -> Vec<Problem> {
        self.skipped.refresh(&self.path);
        self.skipped.notes(&self.path)
    }

    /// Returns the position of each object that was read. Of two objects with one name, it returns the first.
    pub fn origins(&self) -> BTreeMap<&ObjectKey, &Origin> {
        self.files
            .values()
            .flat_map(|state| &state.good)
            .rev()
            .map(|(key, _, origin)| (key, origin))
            .collect()
    }

    /// Returns the tracker that the watcher feeds with file events.
    pub(super) fn unfinished(&self) -> PartialWrites {
        self.lists.unfinished.clone()
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the policy files, the fleet file and the lists.
    pub(super) fn files(&self) -> impl Iterator<Item = PathBuf> {
        self.files.keys().cloned().chain(self.lists.paths(&self.path))
    }

    /// Whether a policy file or the fleet file has disappeared since the last call of [`Directory::read`].
    pub(super) fn lacks_a_file(&self) -> bool {
        self.files.keys().any(|file| file.symlink_metadata().is_err())
    }

    fn read_file(&mut self, file: &Path) {
        let state = self.files.entry(file.to_owned()).or_default();
        let read = || read_text(file, MAX_FILE_BYTES).map_err(|problem| vec![problem]);
        let Some(text) = self.lists.unfinished.read_changed(file, &mut state.stamp, read) else { return };
        state.is_emptied = false;
        let result = text.and_then(|text| match is_fleet(file) {
            true if is_empty(&text) || state.is_filled && is_only_a_header(&text) => {
                state.is_emptied = true;
                Ok(())
            }
            true => parse_fleet(file, &text).map(|fleet| {
                state.is_filled = !has_only_comments(&text);
                self.fleet = Some(fleet);
            }),
            false => {
                parse_documents(file, &text).map(|documents| state.accept(documents, &text, self.started))
            }
        });
        state.problems = result.err().unwrap_or_default();
        state.unread |= !self.started && !is_fleet(file) && !state.problems.is_empty();
    }

    /// Collects the objects of all files, and reports duplicates. The file that already provides an object keeps it, even while
    /// that file is unread. Otherwise the first file in order wins.
    fn merge(&mut self) -> (BTreeMap<ObjectKey, Arc<Object>>, Vec<Problem>) {
        let mut found = Vec::new();
        for (file, state) in &self.files {
            found.extend(state.good.iter().map(|(key, object, _)| (file, key, object)));
        }
        found.sort_by_key(|&(file, key, _)| self.owners.get(key) != Some(file));
        self.owners.retain(|_, file| self.files.get(file.as_path()).is_some_and(|state| state.unread));
        let (mut objects, mut problems) = (BTreeMap::new(), Vec::new());
        for (file, key, object) in found {
            if let Some(owner) = self.owners.get(key) {
                let message =
                    format!("{key} is already in {}: rename or remove one of them", owner.display());
                problems.push(Problem { place: file.display().to_string(), message });
                continue;
            }
            self.owners.insert(key.clone(), file.clone());
            objects.insert(key.clone(), object.clone());
        }
        (objects, problems)
    }
}

impl FileState {
    fn blocks_deletions(&self) -> bool {
        self.unread && !self.is_emptied
    }

    /// Takes the file's new objects. A file loses all its objects only if it says `# none`.
    fn accept(&mut self, documents: Vec<Document>, text: &str, started: bool) {
        if is_empty(text) && !started || self.unread && is_only_a_header(text) {
            (self.is_emptied, self.unread) = (true, true);
        } else if documents.is_empty() && self.is_filled && !says_none(text.as_bytes()) {
            self.is_emptied = true;
        } else {
            let shared = |Document { key, object, origin }| (key, Arc::new(object), origin);
            self.good = documents.into_iter().map(shared).collect();
            self.is_filled = !self.good.is_empty();
            self.unread = false;
        }
    }
}

/// Whether the text has nothing but white space and YAML document markers.
fn is_empty(text: &str) -> bool {
    text.lines().all(|line| matches!(line.trim(), "---" | "...") || is_blank(line.as_bytes()))
}

fn has_only_comments(text: &str) -> bool {
    text.lines().all(|line| is_empty(line.split('#').next().unwrap_or_default()))
}

/// Whether the text has at most comments, and none of them is `# none`.
fn is_only_a_header(text: &str) -> bool {
    has_only_comments(text) && !says_none(text.as_bytes())
}

fn is_fleet(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name == FLEET_FILE)
}

/// Files directly in the directory, in order; hidden ones and editors' leftovers are none.
fn policy_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        let extension = file.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
        if !is_hidden(&file) && EXTENSIONS.contains(&extension) && !file.is_dir() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(name: &str) -> String {
        format!(
            "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec: {{interfaces: {{names: [eth0]}}, rules: []}}\n"
        )
    }

    fn names(desired: &Desired) -> Vec<&str> {
        desired.objects.keys().map(|key| key.name.as_str()).collect()
    }

    #[test]
    fn a_file_that_breaks_keeps_its_last_good_objects() {
        let place = tempfile::tempdir().expect("a directory");
        let file = place.path().join("a.yaml");
        fs::write(&file, filter("edge")).expect("written");
        let mut directory = Directory::new(place.path());
        assert_eq!(names(&directory.read().expect("listed")), ["edge"]);
        fs::write(&file, "kind: [broken").expect("written");
        let broken = directory.read().expect("listed");
        assert_eq!(names(&broken), ["edge"]);
        assert_eq!(broken.problems.len(), 1);
        fs::write(&file, filter("core")).expect("written");
        let mended = directory.read().expect("listed");
        assert_eq!((names(&mended), mended.problems.len()), (vec!["core"], 0));
        fs::remove_file(&file).expect("removed");
        assert!(directory.read().expect("listed").objects.is_empty());
    }

    #[test]
    fn a_file_that_is_broken_at_the_start_makes_absence_mean_nothing() {
        let place = tempfile::tempdir().expect("a directory");
        let (old, new) = (place.path().join("old.yaml"), place.path().join("new.yaml"));
        fs::write(&old, "kind: [broken").expect("written");
        let mut directory = Directory::new(place.path());
        let blocked = directory.read_for_status().expect("listed");
        assert!(blocked.partial && blocked.problems[1].message.contains("all deletions wait"));
        fs::write(&old, filter("edge")).expect("written");
        assert!(!directory.read().expect("listed").partial);
        fs::write(&old, "kind: [broken").expect("written");
        fs::write(&new, "kind: [broken").expect("written");
        assert!(!directory.read().expect("listed").partial, "their last good readings are known");
    }

    #[test]
    fn a_fleet_file_is_default_where_there_is_none_and_unknown_where_it_is_broken() {
        let place = tempfile::tempdir().expect("a directory");
        let file = place.path().join(FLEET_FILE);
        fs::write(&file, "failsafe: [broken").expect("written");
        let mut directory = Directory::new(place.path());
        assert_eq!(directory.read().expect("listed").fleet, None);
        fs::remove_file(&file).expect("removed");
        assert_eq!(directory.read().expect("listed").fleet, Some(Fleet::default()));
    }

    #[test]
    fn two_objects_of_one_name_name_both_files() {
        let place = tempfile::tempdir().expect("a directory");
        fs::write(place.path().join("a.yaml"), filter("edge")).expect("written");
        fs::write(place.path().join("b.yaml"), filter("edge")).expect("written");
        let desired = Directory::new(place.path()).read().expect("listed");
        assert_eq!(desired.objects.len(), 1);
        let problem = desired.problems[0].to_string();
        assert!(problem.contains("b.yaml") && problem.contains("a.yaml"), "{problem}");
    }

    #[test]
    fn large_files_and_links_to_themselves_are_reported_and_not_followed() {
        let place = tempfile::tempdir().expect("a directory");
        fs::write(place.path().join("big.yaml"), vec![b'#'; 10 << 20]).expect("written");
        std::os::unix::fs::symlink("loop.yaml", place.path().join("loop.yaml")).expect("linked");
        let problems = Directory::new(place.path()).read().expect("listed").problems;
        assert!(problems[0].message.contains("10 MiB"), "{problems:?}");
        assert!(problems[1].message.contains("symbolic link loop"), "{problems:?}");
    }

    #[test]
    fn an_emptied_file_keeps_its_objects_until_it_says_none() {
        let place = tempfile::tempdir().expect("a directory");
        let file = place.path().join("a.yaml");
        fs::write(&file, filter("edge")).expect("written");
        let mut directory = Directory::new(place.path());
        directory.read().expect("listed");
        for text in [
            "",
            "\n \n",
            "---\n",
            "null\n",
            "# Generated\n",
            "---\n# Source: a.yaml\n",
            "{apiVersion: v1, kind: List, items: []}\n",
        ] {
            fs::write(&file, text).expect("written");
            let desired = directory.read_for_status().expect("listed");
            assert_eq!(names(&desired), ["edge"], "{text:?}");
            assert!(desired.problems[0].message.starts_with("the file is empty"), "{text:?}");
        }
        fs::write(&file, "# none\n").expect("written");
        fs::write(place.path().join("new.yaml"), "").expect("written");
        let desired = directory.read_for_status().expect("listed");
        assert!(desired.objects.is_empty() && desired.problems.is_empty() && !desired.partial, "{desired:?}");
    }

    #[test]
    fn a_file_that_is_empty_at_the_start_deletes_nothing() {
        let place = tempfile::tempdir().expect("a directory");
        for name in ["a.yaml", FLEET_FILE] {
            fs::write(place.path().join(name), "").expect("written");
        }
        let offline = Directory::new(place.path()).read().expect("listed");
        assert!(offline.partial && offline.fleet.is_none() && offline.problems.is_empty(), "{offline:?}");
    }

    #[test]
    fn an_empty_placeholder_keeps_only_the_objects_that_this_process_never_read() {
        let place = tempfile::tempdir().expect("a directory");
        let (placeholder, other) = (place.path().join("a.yaml"), place.path().join("b.yaml"));
        fs::write(&placeholder, filter("earlier")).expect("written");
        fs::write(&other, filter("other")).expect("written");
        let mut index = sluice_index::Index::default();
        index.update(Arc::new(Directory::new(place.path()).read().expect("listed")));
        fs::write(&placeholder, "").expect("written");
        let mut restarted = Directory::new(place.path());
        index.update(Arc::new(restarted.read().expect("listed")));
        fs::remove_file(&other).expect("removed");
        index.update(Arc::new(restarted.read().expect("listed")));
        let kept: Vec<_> = index.state().entries.keys().map(|key| key.name.as_str()).collect();
        assert_eq!(kept, ["earlier"]);
    }

    #[test]
    fn an_empty_placeholder_does_not_keep_a_mass_deletion_from_being_confirmed() {
        let place = tempfile::tempdir().expect("a directory");
        let many: Vec<_> = (0..20).map(|number| filter(&format!("f{number}"))).collect();
        fs::write(place.path().join("placeholder.yaml"), "").expect("written");
        fs::write(place.path().join("many.yaml"), many.join("---\n")).expect("written");
        let (mut directory, mut index) = (Directory::new(place.path()), sluice_index::Index::default());
        index.update(Arc::new(directory.read().expect("listed")));
        fs::remove_file(place.path().join("many.yaml")).expect("removed");
        index.update(Arc::new(directory.read().expect("listed")));
        assert_eq!(index.state().entries.len(), 20);
        assert!(index.confirm_mass_deletion());
        assert!(index.state().entries.is_empty());
    }

    #[test]
    fn an_emptied_fleet_file_keeps_its_configuration() {
        let place = tempfile::tempdir().expect("a directory");
        let (file, mut directory) = (place.path().join(FLEET_FILE), Directory::new(place.path()));
        for (text, problems) in [("failsafe: {burst: 7}\n", 0), ("", 1), ("---\n# Generated\n", 1)] {
            fs::write(&file, text).expect("written");
            let desired = directory.read_for_status().expect("listed");
            assert_eq!(
                (desired.fleet.expect("a fleet").failsafe.burst, desired.problems.len()),
                (7, problems)
            );
        }
        fs::write(&file, "# none\n").expect("written");
        let desired = directory.read_for_status().expect("listed");
        assert_ne!(desired.fleet.expect("a fleet").failsafe.burst, 7);
    }

    /// Reads the directory as a newly started operator does.
    fn restarted(place: &Path) -> Desired {
        Directory::with_history(place, place.join(".history")).read_for_status().expect("listed")
    }

    #[test]
    fn an_emptied_policy_file_is_still_guarded_after_a_restart() {
        let place = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| fs::write(place.path().join(name), text).expect("written");
        write("a.yaml", &filter("edge"));
        write("notes.yaml", "# This file never had objects.\n");
        assert!(!restarted(place.path()).partial);
        for text in
            ["{apiVersion: v1, kind: List, items: []}\n", "{apiVersion: v1, kind: Status}\n", "# Generated\n"]
        {
            write("a.yaml", text);
            let desired = restarted(place.path());
            assert!(desired.partial && desired.removed.is_empty(), "{text:?}");
            assert_eq!(desired.problems.len(), 1, "{desired:?}");
        }
        write("a.yaml", "# none\n");
        let desired = restarted(place.path());
        assert!(!desired.partial && desired.problems.is_empty(), "{desired:?}");
    }

    #[test]
    fn an_emptied_list_or_fleet_file_is_still_guarded_after_a_restart() {
        let place = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| fs::write(place.path().join(name), text).expect("written");
        let head = "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {name: bad}\n";
        write("set.yaml", &format!("{head}spec: {{files: [bad.txt]}}\n"));
        write("bad.txt", "192.0.2.7\n");
        write(FLEET_FILE, "failsafe: {burst: 7}\n");
        assert!(restarted(place.path()).problems.is_empty());
        write("bad.txt", "# Generated\n");
        write(FLEET_FILE, "# Generated\n");
        let desired = restarted(place.path());
        assert!(desired.fleet.is_none() && desired.lists.values().all(|list| list.good.is_none()));
        assert_eq!(desired.problems.len(), 2, "{desired:?}");
    }

    #[test]
    fn a_backup_copy_does_not_take_over() {
        let place = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| fs::write(place.path().join(name), text).expect("written");
        write("edge.yaml", &filter("edge"));
        let mut directory = Directory::with_history(place.path(), place.path().join(".history"));
        let active = directory.read().expect("listed").objects;
        write("edge-old.yaml", &filter("edge").replace("eth0", "eth1"));
        for desired in [directory.read().expect("listed"), restarted(place.path())] {
            assert_eq!(desired.objects, active);
            assert!(desired.problems[0].place.ends_with("edge-old.yaml"), "{desired:?}");
        }
        write("edge.yaml", "kind: [broken");
        let broken = restarted(place.path());
        assert!(broken.partial && broken.objects.is_empty(), "{broken:?}");
        fs::remove_file(place.path().join("edge.yaml")).expect("removed");
        assert_eq!(names(&restarted(place.path())), ["edge"]);
    }
}
