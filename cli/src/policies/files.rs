//! Finds the objects in the files, directories and standard input that a command names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use sluice_index::{Object, SourceError};
use sluice_policy::ListRef;
use sluice_sets::ListState;
use sluice_source::directory::{Directory, Document, FLEET_FILE, Lists, manifest_files, parse_documents};
use sluice_source::manifests::ConfigMapManifests;

use super::fleet::{self, FleetFile};
use super::read_text;
use crate::args::PolicyFiles;

/// The contents of one file or directory.
#[derive(Default)]
pub struct Contents {
    pub file: PathBuf,
    pub objects: Vec<Document>,
    /// The lists that the address sets among these objects refer to.
    pub lists: BTreeMap<ListRef, ListState>,
    pub fleet: Option<FleetFile>,
}

/// # Errors
/// A file is unreadable. Invalid objects are added to `problems` instead.
pub fn read(args: &PolicyFiles, problems: &mut Vec<String>) -> anyhow::Result<Vec<Contents>> {
    let mut all_contents = Vec::new();
    let mut texts = Vec::new();
    for path in &args.files {
        let files = if path.is_dir() {
            let (contents, subfolder_files) = read_directory(path, args.recursive, problems)?;
            all_contents.push(contents);
            subfolder_files
        } else {
            vec![path.clone()]
        };
        for file in files {
            let (name, text) = read_text(&file)?;
            // A fleet.yaml that the user has named may still hold ordinary objects.
            let is_named_by_user = file == *path;
            let is_fleet =
                is_named_by_user && file.ends_with(FLEET_FILE) && parse_documents(&name, &text).is_err();
            let contents = if is_fleet {
                Contents { fleet: or_report(fleet::read(&name, &text), problems), ..Contents::default() }
            } else {
                read_file(&name, &text, problems)
            };
            all_contents.push(Contents { file, ..contents });
            texts.push((name, text));
        }
    }

    if all_contents.iter().flat_map(|contents| &contents.objects).any(uses_config_maps) {
        add_config_map_lists(&mut all_contents, texts, args);
    }
    Ok(all_contents)
}

fn uses_config_maps(document: &Document) -> bool {
    matches!(&document.object, Object::Set(set) if !set.spec.config_maps.is_empty())
}

/// Reads the lists of address sets from the ConfigMaps among the manifests. `texts` has the files that were read already.
fn add_config_map_lists(all_contents: &mut [Contents], texts: Vec<(PathBuf, String)>, args: &PolicyFiles) {
    let other_files = args.files.iter().flat_map(|path| manifest_files(path));
    let other_texts = other_files.filter_map(|file| read_text(&file).ok());
    let mut manifests = ConfigMapManifests::default();
    for (name, text) in texts.into_iter().chain(other_texts) {
        manifests.add(&name, &text);
    }

    for Contents { objects, lists, .. } in all_contents {
        for document in objects.iter() {
            if let Object::Set(set) = &document.object {
                lists.extend(manifests.lists(&set.spec));
            }
        }
    }
}

/// Reads a directory as the operator does. Also returns the files in its subfolders that must be read.
fn read_directory(
    path: &Path,
    is_recursive: bool,
    problems: &mut Vec<String>,
) -> anyhow::Result<(Contents, Vec<PathBuf>)> {
    let mut directory = Directory::new(path);
    let desired = directory.read().with_context(|| path.display().to_string())?;
    let mut skipped = directory.skipped_files();
    if !is_recursive && !desired.objects.is_empty() {
        for note in skipped.drain(..) {
            eprintln!("note: {note}, or pass --recursive");
        }
    }
    problems.extend(desired.problems.iter().map(ToString::to_string));
    // A directory without fleet.yaml must not reset the configuration from another directory.
    let fleet = match &desired.fleet {
        Some(fleet) if path.join(FLEET_FILE).exists() => Some(FleetFile {
            fleet: fleet.clone(),
            has_default_ports: desired.ports_without_kubernetes.is_some(),
        }),
        _ => fleet_in_rendered_chart(path, problems),
    };

    let objects = directory.origins().into_iter().filter_map(|(key, origin)| {
        let object = desired.objects.get(key)?.as_ref().clone();
        Some(Document { key: key.clone(), object, origin: origin.clone() })
    });
    let contents =
        Contents { file: path.to_owned(), objects: objects.collect(), lists: desired.lists, fleet };
    Ok((contents, skipped.into_iter().map(|note| note.place.into()).collect()))
}

/// Looks for the chart's ConfigMap in the directory's own files, but not in its subfolders.
fn fleet_in_rendered_chart(directory: &Path, problems: &mut Vec<String>) -> Option<FleetFile> {
    for file in manifest_files(directory) {
        if file.parent() == Some(directory)
            && let Ok((name, text)) = read_text(&file)
            && let Some(parsed) = fleet::in_manifests(&name, &text)
        {
            return or_report(parsed, problems);
        }
    }
    None
}

/// Returns the value, or adds the errors to `problems`.
pub fn or_report<T>(result: Result<T, Vec<SourceError>>, problems: &mut Vec<String>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(errors) => {
            problems.extend(errors.iter().map(ToString::to_string));
            None
        }
    }
}

fn read_file(name: &Path, text: &str, problems: &mut Vec<String>) -> Contents {
    let objects = or_report(parse_documents(name, text), problems).unwrap_or_default();
    let fleet = fleet::in_manifests(name, text).and_then(|parsed| or_report(parsed, problems));
    let folder = name.parent().unwrap_or(Path::new(""));
    let lists = Lists::default().read(folder, objects.iter().map(|document| &document.object));
    Contents { objects, lists, fleet, ..Contents::default() }
}
