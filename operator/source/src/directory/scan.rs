//! Reads the whole directory, and remembers the last valid version of each file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sluice_index::{Desired, Object, ObjectKey, SourceError};
use sluice_plan::Fleet;
use sluice_sets::is_blank;

use super::file::{MAX_FILE_BYTES, Stamp, read_text};
use super::history::{History, HistoryFile};
use super::lists::Lists;
use super::parse::{Document, lists_failsafe_ports, parse_documents, parse_fleet};
use super::partial_writes::PartialWrites;
use super::skipped::{EXTENSIONS, SkippedFiles, is_hidden};
use crate::emptied::says_none;
use crate::yaml::Origin;

/// The file in a policy directory that holds the fleet configuration.
pub const FLEET_FILE: &str = "fleet.yaml";

const EMPTY_FILE_MESSAGE: &str = "the file is empty, as after a failed script, so its last valid version stays active: delete the \
                     file, or write the line # none";
const UNREAD_FILE_MESSAGE: &str = "has been unreadable since the operator started and may hold any object, so all \
                                                        deletions wait: correct or remove the file";

/// A policy directory with the last valid version of each file.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    files: BTreeMap<PathBuf, FileState>,
    lists: Lists,
    skipped: SkippedFiles,
    /// `None` until the fleet configuration has been read.
    fleet: Option<Fleet>,
    lists_failsafe_ports: bool,
    /// The port on which other machines reach the operator.
    pub(super) operator_port: Option<u16>,
    /// The first scan is complete. A file that breaks or appears after it cannot hold an active object that this process has not read.
    started: bool,
    /// The objects that this process has read. It is filled only while some file is unread.
    seen: BTreeSet<ObjectKey>,
    /// The file that provides each object.
    owners: BTreeMap<ObjectKey, PathBuf>,
    /// The objects of the last reading.
    previous: BTreeMap<ObjectKey, Arc<Object>>,
    /// `None` for offline commands, which keep no history.
    history: Option<HistoryFile>,
}

#[derive(Debug, Default)]
struct FileState {
    stamp: Option<Stamp>,
    /// The objects of the last valid version.
    objects: Vec<(ObjectKey, Arc<Object>, Origin)>,
    /// The file has been invalid or empty since this process started, so its objects are unknown.
    unread: bool,
    /// The last valid version had objects or settings.
    is_filled: bool,
    /// The file has lost its contents. This is no problem for offline commands, which have no earlier version.
    is_emptied: bool,
    problems: Vec<SourceError>,
}

impl Directory {
    pub fn new(path: impl Into<PathBuf>) -> Directory {
        Directory {
            path: path.into(),
            files: BTreeMap::new(),
            lists: Lists::default(),
            skipped: SkippedFiles::default(),
            fleet: None,
            lists_failsafe_ports: false,
            operator_port: None,
            started: false,
            seen: BTreeSet::new(),
            owners: BTreeMap::new(),
            previous: BTreeMap::new(),
            history: None,
        }
    }

    /// Continues from the history that an earlier process has saved in `file`, and keeps that file up to date.
    pub(super) fn with_history(path: &Path, file: PathBuf) -> Directory {
        let mut directory = Directory::new(path);
        let history = HistoryFile::open(file);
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
        let files = policy_files(&self.path)?;
        self.files.retain(|file, _| files.contains(file));
        if !files.iter().any(|file| is_fleet(file)) {
            self.fleet = Some(Fleet::default());
            self.lists_failsafe_ports = false;
        }
        for file in files {
            self.read_file(&file);
        }
        self.started = true;

        let (mut objects, duplicates) = self.merge();
        let mut problems: Vec<SourceError> =
            self.files.values().flat_map(|state| state.problems.clone()).collect();
        problems.extend(duplicates);
        problems.extend(self.keep_renamed(&mut objects));
        let lists = self.lists.read(&self.path, objects.values().map(AsRef::as_ref));
        problems.extend(self.lists.problems(&self.path));
        self.save_history();

        let partial = self.files.values().any(|state| state.unread);
        let removed = if partial { self.track_removed(&objects) } else { BTreeSet::new() };
        let fleet = self.fleet.clone();
        let ports_without_kubernetes = match &fleet {
            Some(fleet) if !self.lists_failsafe_ports => {
                Some(fleet.ports_without_kubernetes(self.operator_port))
            }
            _ => None,
        };
        // A directory never needs a relist.
        let listed = u64::MAX;
        Ok(Desired {
            synced: true,
            objects,
            lists,
            partial,
            removed,
            problems,
            fleet,
            ports_without_kubernetes,
            listed,
            ..Desired::default()
        })
    }

    /// Keeps the objects that disappear while a new file is invalid, because that file may hold their replacements.
    fn keep_renamed(&mut self, objects: &mut BTreeMap<ObjectKey, Arc<Object>>) -> Vec<SourceError> {
        let is_new_and_invalid =
            |state: &FileState| !state.unread && !state.is_filled && !state.problems.is_empty();
        let mut problems = Vec::new();
        if let Some((file, _)) =
            self.files.iter().find(|(file, state)| !is_fleet(file) && is_new_and_invalid(state))
        {
            self.previous.retain(|key, _| !objects.contains_key(key));
            problems.extend(self.previous.keys().map(|key| SourceError {
                place: format!("the deletion of {key}"),
                message: format!(
                    "waits because {} may hold its replacement: correct or remove that file",
                    file.display()
                ),
            }));
            objects.append(&mut self.previous);
        }
        self.previous.clone_from(objects);
        problems
    }

    /// Records the objects as seen, and returns those that have disappeared, unless they may have moved into an unreadable file.
    /// An empty placeholder file therefore does not block deletions.
    fn track_removed(&mut self, objects: &BTreeMap<ObjectKey, Arc<Object>>) -> BTreeSet<ObjectKey> {
        self.seen.extend(objects.keys().cloned());
        if self.files.values().any(FileState::blocks_deletions) {
            return BTreeSet::new();
        }
        self.seen.iter().filter(|key| !objects.contains_key(key)).cloned().collect()
    }

    /// Like [`Directory::read`], and also reports skipped files, empty files and blocked deletions, for the operator's status.
    pub(super) fn read_for_status(&mut self) -> io::Result<Desired> {
        let mut desired = self.read()?;
        let problem = |file: &Path, message: &str| SourceError {
            place: file.display().to_string(),
            message: message.to_owned(),
        };
        for (file, _) in self.files.iter().filter(|(_, state)| state.is_emptied) {
            desired.problems.push(problem(file, EMPTY_FILE_MESSAGE));
        }
        for (file, _) in self.files.iter().filter(|(_, state)| state.blocks_deletions()) {
            desired.problems.push(problem(file, UNREAD_FILE_MESSAGE));
        }
        desired.problems.extend(self.skipped_files());
        Ok(desired)
    }

    /// Names the files that hold policies but are not read.
    pub fn skipped_files(&mut self) -> Vec<SourceError> {
        self.skipped.refresh(&self.path);
        self.skipped.notes(&self.path)
    }

    /// Returns the position of each object that was read. Of two objects with one name, it returns the first.
    pub fn origins(&self) -> BTreeMap<&ObjectKey, &Origin> {
        self.files
            .values()
            .flat_map(|state| &state.objects)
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

        let result = text.and_then(|text| {
            if !is_fleet(file) {
                let documents = parse_documents(file, &text)?;
                state.accept(documents, &text, self.started);
            } else if is_empty(&text) || (state.is_filled && is_only_a_header(&text)) {
                state.is_emptied = true;
            } else {
                self.fleet = Some(parse_fleet(file, &text)?);
                self.lists_failsafe_ports = lists_failsafe_ports(file, &text);
                state.is_filled = !has_only_comments(&text);
            }
            Ok(())
        });

        state.problems = result.err().unwrap_or_default();
        if !self.started && !is_fleet(file) && !state.problems.is_empty() {
            state.unread = true;
        }
    }

    /// Collects the objects of all files, and reports duplicates. The file that already provides an object keeps it, even while
    /// that file is unread. Otherwise the first file in order wins.
    fn merge(&mut self) -> (BTreeMap<ObjectKey, Arc<Object>>, Vec<SourceError>) {
        let mut candidates = Vec::new();
        for (file, state) in &self.files {
            candidates.extend(state.objects.iter().map(|(key, object, _)| (file, key, object)));
        }
        // The current owner of an object sorts first. An unread file has no candidates, so it stays in `owners` to keep its objects.
        candidates.sort_by_key(|&(file, key, _)| self.owners.get(key) != Some(file));
        self.owners.retain(|_, file| self.files.get(file.as_path()).is_some_and(|state| state.unread));

        let mut objects = BTreeMap::new();
        let mut problems = Vec::new();
        for (file, key, object) in candidates {
            if let Some(owner) = self.owners.get(key) {
                let message =
                    format!("{key} is already in {}: rename or remove one of them", owner.display());
                problems.push(SourceError { place: file.display().to_string(), message });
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
        // An earlier process may have read objects from such a file, so its objects count as unknown.
        let has_unknown_objects = (is_empty(text) && !started) || (self.unread && is_only_a_header(text));
        if has_unknown_objects {
            self.is_emptied = true;
            self.unread = true;
        } else if documents.is_empty() && self.is_filled && !says_none(text.as_bytes()) {
            self.is_emptied = true;
        } else {
            let shared = |Document { key, object, origin }| (key, Arc::new(object), origin);
            self.objects = documents.into_iter().map(shared).collect();
            self.is_filled = !self.objects.is_empty();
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

/// Returns the YAML and JSON files directly in the directory, sorted. It skips hidden files and editors' backups.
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
mod tests;
