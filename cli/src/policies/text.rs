//! Reads a file or standard input that the command line names.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use sluice_source::directory::read_limited;

/// Returns the name for messages, and the text. Unlike a file of a policy directory, the file may be a pipe.
pub fn read_text(file: &Path) -> anyhow::Result<(PathBuf, String)> {
    let (name, text) = if file == Path::new("-") {
        (Path::new("<stdin>"), read_limited(std::io::stdin().lock()))
    } else {
        (file, read_limited(File::open(file).with_context(|| file.display().to_string())?))
    };
    Ok((name.to_owned(), text.map_err(|problem| anyhow!("{}: {problem}", name.display()))?))
}
