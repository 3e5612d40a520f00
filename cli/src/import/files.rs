//! Reads manifests from files, directories and standard input.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use sluice_metallb::Input;
use sluice_source::yaml::YamlFile;

use crate::policies::read_text;

pub fn read(paths: &[PathBuf]) -> anyhow::Result<Input> {
    let mut input = Input::default();
    for path in paths {
        for file in manifests(path).with_context(|| path.display().to_string())? {
            let (name, text) = read_text(&file)?;
            let documents =
                YamlFile::new(&name, &text).documents().map_err(|problem| anyhow!("{problem}"))?;
            for (origin, document) in documents {
                input.add(&origin.document_place(), document)?;
            }
        }
    }
    Ok(input)
}

/// Like `kubectl apply -f`, this does not enter subdirectories, which may hold other clusters' manifests.
fn manifests(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in path.read_dir()? {
        let entry = entry?;
        let file = entry.path();
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if name.starts_with('.') {
            continue;
        }
        if file.is_dir() {
            eprintln!("note: the subdirectory {file:?} was not read: pass it with another -f");
        } else if [".yaml", ".yml", ".json"].iter().any(|extension| name.ends_with(extension)) {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}
