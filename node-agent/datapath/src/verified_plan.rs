//! Notes beside the pins which plan the agent has verified since the boot.
//!
//! A restarted agent can then load that plan although the CA has changed. An attacker who can forge the note can also replace the programs.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use sluice_plan::Hash;

pub(crate) const DIRECTORY: &str = "verified";

/// A bpffs has no regular files, so the note is the name of a directory.
fn path(root: &Path, digest: Hash) -> PathBuf {
    let name: String = digest.0.iter().map(|byte| format!("{byte:02x}")).collect();
    root.join(DIRECTORY).join(name)
}

pub fn is_verified_plan(root: &Path, digest: Hash) -> bool {
    path(root, digest).is_dir()
}

/// Notes that the plan with this digest is verified, and removes the earlier note.
pub(crate) fn note(root: &Path, digest: Hash) -> io::Result<()> {
    let note = path(root, digest);
    fs::create_dir_all(&note)?;
    for entry in fs::read_dir(root.join(DIRECTORY))? {
        let other = entry?.path();
        if other != note {
            fs::remove_dir(other)?;
        }
    }
    Ok(())
}
