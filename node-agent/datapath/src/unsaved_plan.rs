//! Notes beside the pins that the attached programs run a plan that is not on disk.
//!
//! The note ends with the programs, at a reboot.

use std::path::Path;
use std::{fs, io};

/// A bpffs has no regular files, so the note is a directory.
pub(crate) const DIRECTORY: &str = "unsaved";

pub fn runs_unsaved_plan(root: &Path) -> bool {
    root.join(DIRECTORY).is_dir()
}

pub(crate) fn note(root: &Path, is_unsaved: bool) -> io::Result<()> {
    if runs_unsaved_plan(root) == is_unsaved {
        return Ok(());
    }
    let note = root.join(DIRECTORY);
    if is_unsaved { fs::create_dir(note) } else { fs::remove_dir(note) }
}
