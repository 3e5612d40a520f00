//! Finds policy files that the directory source does not read, so that they are not ignored silently.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use sluice_index::SourceError;

use super::file::{MAX_FILE_BYTES, Stamp, read_text};

pub const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Limits the search, which runs at every change. It also ends a cycle of symbolic links.
const MAX_ENTRIES: usize = 2000;
const MAX_DEPTH: usize = 6;

/// Remembers which files hold policies, so that unchanged files are not read again.
#[derive(Debug, Default)]
pub struct SkippedFiles(BTreeMap<PathBuf, InspectedFile>);

#[derive(Debug)]
struct InspectedFile {
    stamp: Option<Stamp>,
    has_policy: bool,
}

impl SkippedFiles {
    pub fn refresh(&mut self, directory: &Path) {
        let mut known = std::mem::take(&mut self.0);
        for file in candidates(directory) {
            let stamp = Stamp::of(&file);
            let has_policy = match known.remove(&file) {
                Some(old) if old.stamp == stamp => old.has_policy,
                _ => has_policy(&file),
            };
            self.0.insert(file, InspectedFile { stamp, has_policy });
        }
    }

    pub fn notes(&self, directory: &Path) -> Vec<SourceError> {
        let note = |file: &PathBuf| {
            let message = if file.parent() == Some(directory) {
                "is not read, because its extension is not in lower case: rename it"
            } else {
                "is not read, because it is in a subfolder: move it to the policy directory itself"
            };
            SourceError { place: file.display().to_string(), message: message.to_owned() }
        };
        self.0.iter().filter(|(_, inspected)| inspected.has_policy).map(|(file, _)| note(file)).collect()
    }
}

/// Whether the file seems to hold a policy. It must have a `spec`, because the operator's own status files may lie in a subfolder.
fn has_policy(file: &Path) -> bool {
    let is_policy =
        |text: String| text.contains("sluice.dev/") && (text.contains("spec:") || text.contains("\"spec\""));
    read_text(file, MAX_FILE_BYTES).is_ok_and(is_policy)
}

pub fn is_hidden(path: &Path) -> bool {
    path.file_name().is_none_or(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Returns the YAML and JSON files of a directory and its subfolders.
pub fn manifest_files(directory: &Path) -> Vec<PathBuf> {
    let is_manifest = |path: &PathBuf| !is_hidden(path) && EXTENSIONS.contains(&extension(path));
    paths_in(directory).filter(is_manifest).chain(candidates(directory)).collect()
}

/// An unreadable folder counts as empty.
fn paths_in(folder: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn extension(path: &Path) -> &str {
    path.extension().and_then(|extension| extension.to_str()).unwrap_or_default()
}

/// Returns the YAML and JSON files that the source does not read: those in subfolders, and those with an upper-case extension.
fn candidates(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = VecDeque::from([(directory.to_owned(), 0)]);
    // Only the entries of subfolders count.
    let mut visited = 0;
    while visited < MAX_ENTRIES
        && let Some((folder, depth)) = folders.pop_front()
    {
        for path in paths_in(&folder).filter(|path| !is_hidden(path)) {
            if depth > 0 {
                visited += 1;
            }
            let extension = extension(&path);
            let is_read = depth == 0 && EXTENSIONS.contains(&extension);
            if is_read || visited > MAX_ENTRIES {
                continue;
            }
            if EXTENSIONS.contains(&extension.to_ascii_lowercase().as_str()) {
                files.push(path);
            } else if depth < MAX_DEPTH && path.is_dir() {
                folders.push_back((path, depth + 1));
            }
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_in_subfolders_and_with_upper_case_extensions_are_named() {
        let place = tempfile::tempdir().expect("a directory");
        let policy = "apiVersion: sluice.dev/v1alpha1\nspec: {}\n";
        let status = "apiVersion: sluice.dev/v1alpha1\nstatus: {}\n";
        for (name, text) in [
            ("read.yaml", policy),
            ("MORE.YAML", policy),
            ("team/a/core.yml", policy),
            ("..data/read.yaml", policy),
            ("status/edge.yaml", status),
        ] {
            let file = place.path().join(name);
            fs::create_dir_all(file.parent().expect("a folder")).expect("created");
            fs::write(file, text).expect("written");
        }
        let mut skipped = SkippedFiles::default();
        skipped.refresh(place.path());
        let notes: Vec<String> = skipped.notes(place.path()).iter().map(ToString::to_string).collect();
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert!(notes[0].contains("MORE.YAML: is not read, because its extension"), "{notes:?}");
        assert!(notes[1].contains("core.yml: is not read, because it is in a subfolder"), "{notes:?}");
    }
}
