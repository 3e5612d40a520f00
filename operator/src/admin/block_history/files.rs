//! Stores the history of blocks as a whole history, and a log of the changes since then.
//!
//! The log's first line is the hash of the history that it continues. Each other line is the JSON of one update's changes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use sluice_address_set::history::{Changes, History};
use sluice_atomic_file::{PRIVATE_MODE, make_private, write_durably};
use sluice_plan::Hash;

pub const HISTORY: &str = "block-history.json";
const LOG: &str = "block-history.log";

pub struct Files {
    directory: PathBuf,
    /// The log may grow by this many bytes until it has the size of the history.
    log_room: usize,
    /// The log may have changes that the history lacks.
    has_changes: bool,
}

impl Files {
    pub fn open(directory: &Path) -> (Files, History<String>) {
        let path = directory.join(HISTORY);
        // The file is replaced only when a block begins or ends, which may take long.
        if let Ok(file) = File::open(&path)
            && let Err(error) = make_private(&file)
        {
            tracing::warn!(%error, path = %path.display(), "cannot hide the history of blocks from other users");
        }
        let log = fs::read(directory.join(LOG)).unwrap_or_default();
        let history = match fs::read(&path) {
            Ok(bytes) => decode(&bytes, &log),
            Err(_) => Ok(History::default()),
        };
        let history = history.unwrap_or_else(|error| {
            tracing::warn!(%error, path = %path.display(), "cannot read the history of blocks, so a new one begins");
            History::default()
        });
        // The first change replaces both files, because a crash may have left half a line in the log.
        (Files { directory: directory.to_owned(), log_room: 0, has_changes: log.contains(&b'{') }, history)
    }

    /// Stores the changes that have led to `history`.
    pub fn store(&mut self, history: &History<String>, changes: &Changes<String>) -> io::Result<()> {
        let mut line = serde_json::to_vec(changes)?;
        line.push(b'\n');
        // After a failure, the next change replaces both files.
        let log_room = std::mem::take(&mut self.log_room);
        self.has_changes = true;
        self.log_room = match log_room.checked_sub(line.len()) {
            Some(rest) => {
                self.append(&line)?;
                rest
            }
            None => self.replace(history)?,
        };
        Ok(())
    }

    /// Moves the log into the history, which is all that the previous release reads.
    pub fn compact(&mut self, history: &History<String>) -> io::Result<()> {
        if self.has_changes {
            self.log_room = 0;
            self.log_room = self.replace(history)?;
        }
        Ok(())
    }

    fn append(&self, line: &[u8]) -> io::Result<()> {
        let mut log = File::options().append(true).open(self.directory.join(LOG))?;
        log.write_all(line)?;
        log.sync_data()
    }

    /// Returns the size of the history.
    fn replace(&mut self, history: &History<String>) -> io::Result<usize> {
        let bytes = serde_json::to_vec(history)?;
        write_durably(&self.directory.join(HISTORY), &bytes, PRIVATE_MODE)?;
        write_durably(&self.directory.join(LOG), first_line(&bytes).as_bytes(), PRIVATE_MODE)?;
        self.has_changes = false;
        Ok(bytes.len())
    }
}

fn first_line(history: &[u8]) -> String {
    format!("{}\n", Hash::of(history).to_hex())
}

/// Ignores the log of another history, and the rest of a log after a damaged line.
fn decode(history: &[u8], log: &[u8]) -> serde_json::Result<History<String>> {
    let lines = log.strip_prefix(first_line(history).as_bytes()).unwrap_or_default();
    let mut history: History<String> = serde_json::from_slice(history)?;
    for changes in serde_json::Deserializer::from_slice(lines).into_iter().map_while(Result::ok) {
        history.apply(&changes);
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::os::unix::fs::PermissionsExt;

    use sluice_address_set::history::Ban;

    use super::*;

    fn blocks(hosts: std::ops::Range<u32>, expires: i64) -> Vec<Ban<String>> {
        let block = |host| Ban {
            prefix: IpAddr::from(Ipv4Addr::from_bits(host)).into(),
            cause: "sshd".to_owned(),
            began: 1,
            expires: Some(if host == 50 { expires } else { 100 }),
        };
        hosts.map(block).collect()
    }

    #[test]
    fn changes_are_appended_until_the_log_is_as_large_as_the_history() {
        let data = tempfile::tempdir().unwrap();
        let size = |name| fs::metadata(data.path().join(name)).unwrap().len();
        let (mut files, mut history) = Files::open(data.path());
        let mut replacements = 0;
        for step in 0..40 {
            let changes = history.update(blocks(step..step + 100, 100 + i64::from(step)), 2);
            files.store(&history, &changes).unwrap();
            assert_eq!(Files::open(data.path()).1, history, "step {step}");
            assert!(size(LOG) <= size(HISTORY) + 100);
            replacements += u32::from(size(LOG) < 100);
        }
        assert_eq!(replacements, 2);

        let (mut files, history) = Files::open(data.path());
        let without_log = || decode(&fs::read(data.path().join(HISTORY)).unwrap(), &[]).unwrap();
        assert_ne!(without_log(), history);
        files.compact(&history).unwrap();
        assert_eq!(without_log(), history);
    }

    #[test]
    fn half_a_line_and_the_log_of_another_history_are_ignored() {
        let data = tempfile::tempdir().unwrap();
        let (mut files, mut history) = Files::open(data.path());
        let mut versions = Vec::new();
        for end in 100..103 {
            let changes = history.update(blocks(0..end, 100), 2);
            files.store(&history, &changes).unwrap();
            versions.push(history.clone());
        }
        let [whole, log] = [HISTORY, LOG].map(|name| fs::read(data.path().join(name)).unwrap());
        for length in 0..log.len() - 1 {
            assert!(versions[..2].contains(&decode(&whole, &log[..length]).unwrap()), "{length} bytes");
        }
        let after_rollback = serde_json::to_vec(&History::<String>::default()).unwrap();
        assert_eq!(decode(&after_rollback, &log).unwrap(), History::default());
    }

    #[test]
    fn an_existing_history_becomes_private_at_the_start() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(HISTORY);
        fs::write(&path, serde_json::to_vec(&History::<String>::default()).unwrap()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        Files::open(data.path());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
