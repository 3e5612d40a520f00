//! Stores facts about the directory's files, so that their guards survive a restart of the operator.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sluice_index::ObjectKey;

/// All names are relative to the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// The policy files and the fleet file, if their last valid version had contents.
    pub files: BTreeSet<String>,
    /// The lists whose last valid version had entries.
    pub lists: BTreeSet<String>,
    /// The file that provides each object.
    pub owners: Vec<(ObjectKey, String)>,
}

#[derive(Debug)]
pub struct HistoryFile {
    path: PathBuf,
    pub saved: History,
}

impl HistoryFile {
    /// A missing or damaged file counts as an empty history.
    pub fn open(path: PathBuf) -> HistoryFile {
        let saved = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        HistoryFile { path, saved: saved.unwrap_or_default() }
    }

    /// Writes the history if it has changed. A failure is only logged, and the next call tries again.
    pub fn save(&mut self, history: History) {
        if history == self.saved {
            return;
        }
        let bytes = serde_json::to_vec(&history).map_err(std::io::Error::from);
        match bytes.and_then(|bytes| sluice_atomic_file::write(&self.path, &bytes)) {
            Ok(()) => self.saved = history,
            Err(error) => {
                tracing::warn!(%error, file = %self.path.display(), "cannot save the history of the policy files");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use sluice_crds::Kind;

    use super::*;

    #[test]
    fn the_history_of_release_0_4_0_opens_whole() {
        assert_opens_whole("0.4.0", &["reported.csv"]);
    }

    #[test]
    fn the_history_of_release_0_5_0_opens_whole() {
        assert_opens_whole("0.5.0", &["networks.csv", "reported.csv"]);
    }

    #[test]
    fn the_history_of_release_0_6_0_opens_whole() {
        assert_opens_whole("0.6.0", &["networks.csv", "reported.csv"]);
    }

    #[test]
    fn the_history_of_release_0_7_0_opens_whole() {
        assert_opens_whole("0.7.0", &["networks.csv", "reported.csv"]);
    }

    #[test]
    fn the_history_of_release_0_8_0_opens_whole() {
        assert_opens_whole("0.8.0", &["networks.csv", "reported.csv"]);
    }

    fn assert_opens_whole(release: &str, expected_lists: &[&str]) {
        let (directory, file) = (tempfile::tempdir().unwrap(), "operator/policy-history.json");
        let archive = format!("{}/../../e2e/fixtures/{release}/stores.tar.xz", env!("CARGO_MANIFEST_DIR"));
        assert!(
            Command::new("tar")
                .args(["xf", &archive, file])
                .current_dir(&directory)
                .status()
                .unwrap()
                .success()
        );

        let History { files, lists, owners } = HistoryFile::open(directory.path().join(file)).saved;
        assert!(files.contains("fleet.yaml") && files.contains("edge.yaml"), "{files:?}");
        assert_eq!(Vec::from_iter(lists), expected_lists);
        let web = (ObjectKey::new(Kind::XdpLoadBalancer, "shop", "web"), "web.yaml".to_owned());
        assert!(owners.contains(&web), "{owners:?}");
    }
}
