//! Works out which folders inotify must watch to see every change to some files, including a swapped symbolic link.

use std::collections::BTreeSet;
use std::fs;
use std::path::{self, Component, Path, PathBuf};

/// The kernel's limit for each path. It also ends a cycle of links.
const MAX_LINKS: usize = 40;

/// All paths have a canonical parent, so they compare equal to the paths in events.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WatchList {
    /// Folders with policy files or lists. Every event in them matters.
    folders: BTreeSet<PathBuf>,
    /// The links on the way, and the folders themselves. In their parents, only events about these entries matter.
    entries: BTreeSet<PathBuf>,
}

impl WatchList {
    pub fn new(directory: &Path, files: impl Iterator<Item = PathBuf>) -> WatchList {
        let mut list = WatchList::default();
        let mut folders = BTreeSet::from([list.resolve(directory)]);
        folders.extend(files.filter_map(|file| list.resolve(&file).parent().map(Path::to_owned)));
        list.entries.extend(folders.iter().cloned());
        WatchList { folders, ..list }
    }

    pub fn watched_folders(&self) -> BTreeSet<&Path> {
        let parents = self.entries.iter().filter_map(|entry| entry.parent());
        self.folders.iter().map(PathBuf::as_path).chain(parents).collect()
    }

    pub fn concerns(&self, path: &Path) -> bool {
        self.entries.contains(path) || path.parent().is_some_and(|parent| self.folders.contains(parent))
    }

    /// Like `fs::canonicalize`, but records each link and accepts a path that does not exist.
    fn resolve(&mut self, path: &Path) -> PathBuf {
        let mut rest = path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let mut resolved = PathBuf::new();
        let mut links = 0;
        loop {
            let mut components = rest.components();
            let Some(component) = components.next() else { return resolved };
            match component {
                Component::ParentDir => {
                    resolved.pop();
                }
                Component::CurDir => {}
                other => resolved.push(other),
            }
            rest = components.as_path().to_owned();
            if links < MAX_LINKS
                && let Ok(target) = fs::read_link(&resolved)
            {
                self.entries.insert(resolved.clone());
                resolved.pop();
                rest = target.join(rest);
                links += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_and_their_targets_matter_but_their_neighbours_do_not() {
        let place = tempfile::tempdir().expect("a directory");
        let root = place.path().canonicalize().expect("a path");
        fs::create_dir_all(root.join("releases/1")).expect("created");
        symlink("releases/1", root.join("current")).expect("linked");
        symlink("../../shared/edge.yaml", root.join("releases/1/edge.yaml")).expect("linked");
        symlink("loop.yaml", root.join("releases/1/loop.yaml")).expect("linked");
        let files = ["current/edge.yaml", "current/loop.yaml"].map(|file| root.join(file));
        let list = WatchList::new(&root.join("current"), files.into_iter());
        for path in ["current", "releases/1", "releases/1/new.yaml", "shared/edge.yaml"] {
            assert!(list.concerns(&root.join(path)), "{path}");
        }
        assert!(!list.concerns(&root.join("other")) && !list.concerns(&root.join("releases/2")));
    }
}
