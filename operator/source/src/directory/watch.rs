//! Watches the directory with inotify, and publishes its contents after each change.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use notify::{RecursiveMode, Watcher};
use sluice_index::{Desired, SourceError};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::scan::Directory;
use super::watch_list::WatchList;
use crate::debounce::debounce;

/// Events within this time, such as an editor's write, rename and chmod, cause one scan.
const QUIET_PERIOD: Duration = Duration::from_millis(10);
/// Editors, `git checkout` and `install` remove a file before they write it again. A deletion waits this long for the new file.
const DELETION_GRACE: Duration = Duration::from_millis(250);
/// The interval of scans without an event. Some file systems, such as NFS, have no events.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    #[error(
        "the policy directory {path} cannot be read: {source}: create it or name another with --source dir:PATH"
    )]
    Read { path: String, source: std::io::Error },
    #[error("the policy directory {path} cannot be watched: {source}")]
    Watch { path: String, source: notify::Error },
}

/// Reads the directory, and watches it until the receiver is dropped. The file `history` keeps facts about the directory across
/// restarts. `operator_port` joins the default failsafe ports of a fleet without Kubernetes.
pub async fn watch(
    path: &Path,
    history: Option<PathBuf>,
    operator_port: Option<u16>,
) -> Result<watch::Receiver<Arc<Desired>>, WatchError> {
    let read_error = |source| WatchError::Read { path: path.display().to_string(), source };
    let watch_error = |source| WatchError::Watch { path: path.display().to_string(), source };

    let mut directory = match history {
        Some(file) => Directory::with_history(path, file),
        None => Directory::new(path),
    };
    directory.operator_port = operator_port;

    let unfinished = directory.unfinished();
    let (scan_due, events) = mpsc::channel(1);
    let (list, current_list) = watch::channel(WatchList::new(path, std::iter::empty()));
    let on_event = move |event: notify::Result<notify::Event>| {
        let Ok(event) = event else { return };
        let is_relevant =
            event.need_rescan() || event.paths.iter().any(|path| current_list.borrow().concerns(path));
        if is_relevant && unfinished.note(&event) {
            // A full channel means that a scan is due already.
            let _ = scan_due.try_send(());
        }
    };
    let mut watcher = notify::recommended_watcher(on_event).map_err(watch_error)?;
    let canonical = path.canonicalize().map_err(read_error)?;
    watcher.watch(&canonical, RecursiveMode::NonRecursive).map_err(watch_error)?;

    let initial_state = directory.read_for_status().map_err(read_error)?;
    let (sender, receiver) = watch::channel(Arc::new(initial_state));
    let mut watched = WatchedDirectory { directory, watcher, list, folders: BTreeMap::new() };
    watched.refresh(&sender);
    tokio::spawn(watched.follow(events, sender));
    Ok(receiver)
}

/// The inode and creation time of a folder. They change if another folder takes its path.
type FolderId = (u64, Option<SystemTime>);

/// The directory with its inotify watches.
struct WatchedDirectory {
    directory: Directory,
    /// Dropping it ends the events.
    watcher: notify::RecommendedWatcher,
    list: watch::Sender<WatchList>,
    folders: BTreeMap<PathBuf, FolderId>,
}

impl WatchedDirectory {
    /// Scans after each change, on a blocking thread. A large list takes seconds to parse, and raft heartbeats share the runtime.
    async fn follow(mut self, mut events: mpsc::Receiver<()>, sender: watch::Sender<Arc<Desired>>) {
        loop {
            tokio::select! {
                () = sender.closed() => return,
                event = timeout(POLL_INTERVAL, events.recv()) => {
                    if let Ok(None) = event {
                        return;
                    }
                }
            }
            debounce(&mut events, QUIET_PERIOD).await;
            if self.directory.lacks_a_file() {
                sleep(DELETION_GRACE).await;
            }
            let sender = sender.clone();
            let scan = spawn_blocking(move || {
                self.refresh(&sender);
                self
            });
            let Ok(scanned) = scan.await else { return };
            self = scanned;
        }
    }

    /// Scans the directory. Scans again after adding a watch, because that folder may have changed in between.
    fn refresh(&mut self, sender: &watch::Sender<Arc<Desired>>) {
        publish(&mut self.directory, sender);
        while self.update_watches() {
            publish(&mut self.directory, sender);
        }
    }

    /// Returns true if a watch was added. A folder that cannot be watched is still polled.
    fn update_watches(&mut self) -> bool {
        let list = WatchList::new(self.directory.path(), self.directory.files());
        let identify = |folder: &Path| {
            let metadata = folder.metadata().ok()?;
            Some((folder.to_owned(), (metadata.ino(), metadata.created().ok())))
        };
        let mut wanted: BTreeMap<PathBuf, FolderId> =
            list.watched_folders().into_iter().filter_map(identify).collect();
        self.list.send_replace(list);
        for (old, _) in self.folders.iter().filter(|(folder, id)| wanted.get(*folder) != Some(id)) {
            let _ = self.watcher.unwatch(old);
        }
        // Existing watches are renewed too, because notify drops the watch of a folder that was moved away and back.
        wanted.retain(|folder, _| self.watcher.watch(folder, RecursiveMode::NonRecursive).is_ok());
        let has_new = wanted.iter().any(|(folder, id)| self.folders.get(folder) != Some(id));
        self.folders = wanted;
        has_new
    }
}

fn publish(directory: &mut Directory, sender: &watch::Sender<Arc<Desired>>) {
    match directory.read_for_status() {
        Ok(desired) => sender.send_if_modified(|current| {
            let changed = **current != desired;
            if changed {
                *current = Arc::new(desired);
            }
            changed
        }),
        // A missing directory does not imply that its policies were deleted, so the last valid state stays.
        Err(error) => sender.send_if_modified(|current| {
            let message = format!("the policy directory cannot be read: {error}");
            let problem = SourceError { place: "source".to_owned(), message };
            let changed = !current.problems.contains(&problem);
            if changed {
                let mut last_valid = (**current).clone();
                last_valid.problems.push(problem);
                *current = Arc::new(last_valid);
            }
            changed
        }),
    };
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;
    use std::os::unix::fs::symlink;

    use sluice_policy::ListRef;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(9);

    #[tokio::test]
    async fn a_list_is_read_after_its_writer_closes_it() {
        let place = tempfile::tempdir().expect("a directory");
        let (folder, list) = (place.path(), place.path().join("bad.txt"));
        let save = |name: &str| {
            let head = "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\n";
            let text = format!("{head}metadata: {{name: {name}}}\nspec: {{files: [bad.txt]}}\n");
            fs::write(folder.join(format!("{name}.yaml")), text).expect("written");
        };
        let entries = |desired: &Desired| {
            let state = desired.lists.get(&ListRef::File("bad.txt".to_owned()))?;
            state.good.as_ref().map(|good| good.entries)
        };
        fs::write(&list, "192.0.2.7\n").expect("written");
        save("one");
        let mut desired = watch(folder, None, None).await.expect("watched");
        assert_eq!(entries(&desired.borrow()), Some(1));

        let mut writer = File::create(&list).expect("emptied");
        writer.write_all(b"192.0.2.7\n192.0.2.8\n").expect("written");
        // Whatever else changes has everything read.
        save("two");
        let both = timeout(PATIENCE, desired.wait_for(|desired| desired.objects.len() == 2)).await;
        assert_eq!(entries(&both.expect("in time").expect("followed")), Some(1), "half of it is no list");
        writer.write_all(b"192.0.2.9\n").expect("written");
        drop(writer);
        let whole = timeout(PATIENCE, desired.wait_for(|desired| entries(desired) == Some(3))).await;
        assert!(whole.is_ok_and(|found| found.is_ok()), "closed, it is read at once");
    }

    fn filter(name: &str) -> String {
        let head = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\n";
        format!("{head}metadata: {{name: {name}}}\nspec: {{interfaces: {{names: [eth0]}}}}\n")
    }

    /// Waits for less than the poll interval until `name` appears. Returns the names of all objects at that moment.
    async fn names_with(desired: &mut watch::Receiver<Arc<Desired>>, name: &str) -> Vec<String> {
        let has_it = |desired: &Arc<Desired>| desired.objects.keys().any(|key| key.name == name);
        let found = timeout(PATIENCE, desired.wait_for(has_it)).await.expect(name).expect("watched");
        found.objects.keys().map(|key| key.name.clone()).collect()
    }

    #[tokio::test]
    async fn a_policy_file_keeps_its_objects_until_its_writer_closes_it() {
        for is_link in [false, true] {
            let (place, elsewhere) =
                (tempfile::tempdir().expect("created"), tempfile::tempdir().expect("created"));
            let file = place.path().join("filters.yaml");
            if is_link {
                symlink(elsewhere.path().join("target"), &file).expect("linked");
            }
            fs::write(&file, format!("{}---\n{}", filter("a"), filter("b"))).expect("written");
            let mut desired = watch(place.path(), None, None).await.expect("watched");

            let mut writer = File::create(&file).expect("emptied");
            writer.write_all(filter("a").as_bytes()).expect("written");
            fs::write(place.path().join("other.yaml"), filter("other")).expect("written");
            assert_eq!(names_with(&mut desired, "other").await, ["a", "b", "other"]);
            writer.write_all(format!("---\n{}", filter("c")).as_bytes()).expect("written");
            drop(writer);
            assert_eq!(names_with(&mut desired, "c").await, ["a", "c", "other"]);
        }
    }

    /// A reader of the channel stands in for a large list or a slow disk: it keeps the scan from ending.
    #[tokio::test]
    async fn other_tasks_run_during_a_scan() {
        let place = tempfile::tempdir().expect("a directory");
        let mut desired = watch(place.path(), None, None).await.expect("watched");
        let (reader, (release, released)) = (desired.clone(), std::sync::mpsc::sync_channel(0));
        let holder = std::thread::spawn(move || {
            let _held = reader.borrow();
            released.iter().next().is_some() && released.recv_timeout(PATIENCE).is_ok()
        });
        release.send(()).expect("held");
        fs::write(place.path().join("a.yaml"), filter("a")).expect("written");
        sleep(20 * QUIET_PERIOD).await;
        _ = release.send(());
        assert!(holder.join().expect("no panic"), "the scan blocked the runtime");
        assert_eq!(names_with(&mut desired, "a").await, ["a"]);
    }

    #[tokio::test]
    async fn a_file_that_is_removed_and_written_again_is_no_deletion() {
        let place = tempfile::tempdir().expect("a directory");
        let file = place.path().join("a.yaml");
        fs::write(&file, filter("a")).expect("written");
        let mut desired = watch(place.path(), None, None).await.expect("watched");
        fs::remove_file(&file).expect("removed");
        sleep(5 * QUIET_PERIOD).await;
        fs::write(&file, filter("b")).expect("written");
        timeout(PATIENCE, desired.changed()).await.expect("in time").expect("watched");
        assert_eq!(desired.borrow().objects.len(), 1);
    }

    #[tokio::test]
    async fn a_swapped_link_or_folder_is_followed_at_once() {
        let place = tempfile::tempdir().expect("a directory");
        let path = |name: &str| place.path().join(name);
        for name in ["one", "two", "three"] {
            fs::create_dir(path(name)).expect("created");
            fs::write(path(name).join("a.yaml"), filter(name)).expect("written");
        }
        symlink("one", path("current")).expect("linked");
        let mut desired = watch(&path("current"), None, None).await.expect("watched");

        symlink("two", path("next")).expect("linked");
        fs::rename(path("next"), path("current")).expect("swapped");
        assert_eq!(names_with(&mut desired, "two").await, ["two"]);
        fs::rename(path("two"), path("old")).expect("moved");
        fs::rename(path("three"), path("two")).expect("moved");
        assert_eq!(names_with(&mut desired, "three").await, ["three"]);
        fs::write(path("current/b.yaml"), filter("four")).expect("written");
        assert_eq!(names_with(&mut desired, "four").await, ["four", "three"]);
    }
}
