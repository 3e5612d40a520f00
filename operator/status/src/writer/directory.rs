//! Writes each object's status to a YAML file under `status/`, replacing the file atomically on change.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self};
use std::path::{Path, PathBuf};

use serde_json::Value;
use sluice_index::ObjectKey;

use super::ExistingStatus;

#[derive(Debug)]
pub struct DirectoryWriter {
    path: PathBuf,
}

impl DirectoryWriter {
    pub fn new(path: impl Into<PathBuf>) -> io::Result<DirectoryWriter> {
        let path = path.into();
        fs::create_dir_all(&path)?;
        Ok(DirectoryWriter { path })
    }

    /// Reads the statuses that an earlier process wrote. Other files are ignored.
    pub fn existing(&self) -> io::Result<BTreeMap<ObjectKey, ExistingStatus>> {
        let mut statuses = BTreeMap::new();
        for path in self.files("yaml")? {
            let Ok(text) = String::from_utf8(fs::read(path)?) else { continue };
            let Ok(object) = serde_saphyr::from_str::<Value>(&text) else { continue };
            let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let Ok(kind) = string(&object["kind"]).parse() else { continue };
            let metadata = &object["metadata"];
            let key = ObjectKey {
                kind,
                namespace: string(&metadata["namespace"]),
                name: string(&metadata["name"]),
            };
            statuses.insert(key, ExistingStatus { uid: String::new(), status: object["status"].clone() });
        }
        Ok(statuses)
    }

    /// Removes all statuses and `problems.txt`.
    pub fn clear(&self) -> io::Result<()> {
        self.write_problems(&[])?;
        self.files("yaml")?.into_iter().try_for_each(fs::remove_file)
    }

    fn files(&self, extension: &str) -> io::Result<Vec<PathBuf>> {
        let entries: Vec<fs::DirEntry> = fs::read_dir(&self.path)?.collect::<io::Result<_>>()?;
        let paths = entries.into_iter().map(|entry| entry.path());
        Ok(paths.filter(|path| path.extension().is_some_and(|actual| actual == extension)).collect())
    }

    /// Writes `<kind>-[<namespace>-]<name>.yaml` through a temporary file, so that a reader sees all or nothing.
    pub fn write(&self, key: &ObjectKey, status: &Value) -> io::Result<()> {
        let object = serde_json::json!({
            "apiVersion": sluice_crds::API_VERSION,
            "kind": key.kind,
            "metadata": {"name": key.name, "namespace": key.namespace},
            "status": status,
        });
        let text = serde_saphyr::to_string(&object).map_err(io::Error::other)?;
        sluice_atomic_file::write(&self.path.join(file_name(key)), text.as_bytes())
    }

    pub fn remove(&self, key: &ObjectKey) -> io::Result<()> {
        remove_if_present(&self.path.join(file_name(key)))
    }

    /// Writes the source's errors to `problems.txt`, or removes the file if there are none.
    pub fn write_problems(&self, problems: &[String]) -> io::Result<()> {
        let file = self.path.join("problems.txt");
        if problems.is_empty() {
            return remove_if_present(&file);
        }
        sluice_atomic_file::write(&file, (problems.join("\n") + "\n").as_bytes())
    }
}

fn remove_if_present(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn file_name(key: &ObjectKey) -> String {
    let parts = [key.kind.name().to_lowercase(), key.namespace.clone(), key.name.clone()];
    let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    // A name from a file may contain anything, including a path.
    format!("{}.yaml", parts.join("-").replace('/', "%2F").replace('\0', "%00"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_status_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("xdpfilter-edge.yaml"), [0xff, 0xfe, 0]).unwrap();
        assert!(DirectoryWriter::new(directory.path()).unwrap().existing().unwrap().is_empty());
    }
}
