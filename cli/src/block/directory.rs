//! Stores the block list in the policy directory. Callers take turns through a lock on the directory.
//!
//! The main set is YAML. Its parts are JSON, which is much faster to read.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::unix::{ffi::OsStringExt, fs::PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use serde::Serialize;
use serde_json::Value;
use sluice_crds::{Kind, XdpAddressSet, XdpLoadBalancer};
use sluice_index::Object;
use sluice_plan::Fleet;
use sluice_source::directory::{
    Document, FLEET_FILE, POLICY_DIRECTORY_FILE, manifest_files, parse_documents, parse_fleet, read_limited,
};

use super::entries::{Ban, Editor, Outcome};
use super::objects::{self, NAME};
use super::{parts, reserve};
use crate::args::Connection;
use crate::connect::{data_directory, is_default_data};

const SET_COMMENT: &str = "# `kubectl sluice block` and `unblock` rewrite this file. They keep its fields, but not its YAML comments.";
const FILTER_COMMENT: &str = "# Created by `kubectl sluice block`, which leaves later edits alone.";
/// The operator may run as another user.
const FILE_MODE: u32 = 0o644;
const PACKAGE_POLICIES: &str = "/etc/sluice/policies";

pub struct DirectoryStore {
    path: PathBuf,
    /// The data directory of the local operator, which may have a reserve of disk space.
    data: Option<PathBuf>,
}

impl DirectoryStore {
    pub fn at(path: PathBuf) -> anyhow::Result<DirectoryStore> {
        ensure!(
            path.is_dir(),
            "the policy directory {} does not exist: name it with --policies",
            path.display()
        );
        Ok(DirectoryStore { path, data: None })
    }

    pub fn of_local_operator(connection: &Connection) -> anyhow::Result<DirectoryStore> {
        let data = data_directory(connection).context(
            "the block list is a file in the operator's policy directory: run this on the operator's machine, or name \
             the directory with --policies",
        )?;
        let path_file = data.join(POLICY_DIRECTORY_FILE);
        let path = match fs::read(&path_file) {
            Ok(path) if !path.is_empty() => path,
            // A crash may have emptied the file. The packages' services all use one directory.
            Ok(_) if Path::new(PACKAGE_POLICIES).is_dir() && is_default_data(&data) => {
                PACKAGE_POLICIES.into()
            }
            Ok(_) => bail!("{} is empty: name the policy directory with --policies", path_file.display()),
            Err(error) => {
                bail!(
                    "{}: {error}: run this as root, or name the policy directory with --policies",
                    path_file.display()
                )
            }
        };
        #[cfg(unix)]
        let path = std::ffi::OsString::from_vec(path);
        #[cfg(windows)]
        let path = String::from_utf8(path)?;
        Ok(DirectoryStore { data: Some(data), ..DirectoryStore::at(path.into())? })
    }

    pub fn read(&self, name: &str) -> anyhow::Result<Option<XdpAddressSet>> {
        let path = self.set_file(name);
        let file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.with_context(|| path.display().to_string())?,
        };

        let text = read_limited(file).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        // The fast JSON parser is enough for a file that is exactly as this command writes it. Others need the strict parser.
        if let Ok(set) = serde_json::from_str::<XdpAddressSet>(&text)
            && set.metadata.name.as_deref() == Some(name)
            && json_text(&set)? == text
        {
            return Ok(Some(set));
        }

        let documents = parse_documents(&path, &text).map_err(|problems| {
            anyhow!("{}", problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
        })?;
        match <[Document; 1]>::try_from(documents) {
            Ok([Document { key, object: Object::Set(set), .. }]) if key.name == name => Ok(Some(set)),
            _ => bail!(
                "{} must hold only the XdpAddressSet {name}: correct or remove the file",
                path.display()
            ),
        }
    }

    pub fn edit(&self, name: &str, editor: Editor) -> anyhow::Result<Outcome> {
        let _lock = self.lock()?;
        let mut set = self.read(name)?.unwrap_or_else(|| XdpAddressSet::new(name, Default::default()));
        let bans: Vec<_> = set.spec.entries.iter().map(Ban::parse).collect();
        let edit = editor(&bans)?;
        if !edit.is_empty() {
            edit.apply(&mut set.spec.entries);
            self.save(name, &set)?;
        }
        Ok(edit.outcome(bans))
    }

    pub fn include(&self, name: &str, others: &[String]) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        let existing = self.read(name)?;
        let is_new = existing.is_none();
        let mut set = existing.unwrap_or_else(|| XdpAddressSet::new(name, Default::default()));
        let is_changed = objects::include(&mut set, others);
        if is_changed || is_new {
            self.save(name, &set)?;
        }
        Ok(())
    }

    fn save(&self, name: &str, set: &XdpAddressSet) -> anyhow::Result<()> {
        let path = self.set_file(name);
        // The operator would keep the previous version of an invalid set.
        if let Err(errors) = sluice_admit::admit_address_set(set) {
            let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
            bail!("{}: {}", path.display(), errors.join("; "));
        }
        let text = if name == NAME { yaml_text(SET_COMMENT, set)? } else { json_text(set)? };
        self.write(&path, &text)
    }

    /// Returns a symbolic link on the way to the directory, unless all files of the block list are links to another place.
    pub fn swappable_link(&self) -> Option<PathBuf> {
        // A trailing slash would hide the last link.
        let path: PathBuf = self.path.components().collect();
        let link = path.ancestors().find(|part| part.is_symlink())?;
        let parts = parts::all().into_iter().map(|name| self.set_file(&name)).filter(|file| file.exists());
        let mut files = parts.chain([self.set_file(NAME)]);
        if files.all(|file| file.is_symlink()) {
            return None;
        }
        Some(link.to_owned())
    }

    /// Returns the directory's fleet configuration, if it has a valid one.
    pub fn fleet(&self) -> Option<Fleet> {
        let path = self.path.join(FLEET_FILE);
        parse_fleet(&path, &read_text(&path)?).ok()
    }

    /// Parses only the files that mention the kind, because those of the block list can be large.
    pub fn balancers(&self) -> Vec<XdpLoadBalancer> {
        let mut balancers = Vec::new();
        for path in manifest_files(&self.path) {
            if path.parent() == Some(&self.path)
                && let Some(text) = read_text(&path)
                && text.contains(Kind::XdpLoadBalancer.name())
                && let Ok(documents) = parse_documents(&path, &text)
            {
                balancers.extend(documents.iter().filter_map(|document| document.object.balancer().cloned()));
            }
        }
        balancers
    }

    pub fn exists(&self, name: &str) -> bool {
        self.set_file(name).exists()
    }

    pub fn has_filter(&self) -> bool {
        self.filter_file().exists()
    }

    pub fn create_filter(&self, filter: &Value) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        if self.has_filter() {
            return Ok(());
        }
        self.write(&self.filter_file(), &yaml_text(FILTER_COMMENT, filter)?)
    }

    /// Writes through a symbolic link, so that the file can live outside a directory that deployments replace.
    fn write(&self, path: &Path, text: &str) -> anyhow::Result<()> {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let write = || sluice_atomic_file::write_durably(&path, text.as_bytes(), FILE_MODE);
        let mut result = write();
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull)
            && let Some(data) = &self.data
            && reserve::release(data, text.len()).is_ok()
        {
            result = write();
        }
        #[cfg(unix)]
        let result = result.and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(FILE_MODE)));
        result.with_context(|| format!("cannot write {}", path.display()))
    }

    fn set_file(&self, name: &str) -> PathBuf {
        let extension = if name == NAME { "yaml" } else { "json" };
        self.path.join(format!("{name}.{extension}"))
    }

    fn filter_file(&self) -> PathBuf {
        self.path.join(format!("{NAME}-filter.yaml"))
    }

    /// The lock ends when the result is dropped or the process dies.
    fn lock(&self) -> anyhow::Result<File> {
        let lock = || -> io::Result<File> {
            // Windows cannot lock a directory.
            let file = if cfg!(windows) {
                File::options()
                    .read(true)
                    .append(true)
                    .create(true)
                    .open(self.path.join(format!(".{NAME}.lock")))?
            } else {
                File::open(&self.path)?
            };
            file.lock()?;
            Ok(file)
        };
        lock().with_context(|| format!("cannot lock {}", self.path.display()))
    }
}

/// Returns `None` if the file is unreadable.
fn read_text(path: &Path) -> Option<String> {
    let file = File::open(path).ok()?;
    read_limited(file).ok()
}

fn yaml_text(comment: &str, object: &impl Serialize) -> anyhow::Result<String> {
    Ok(format!("{comment}\n{}", serde_saphyr::to_string(object)?))
}

fn json_text(set: &XdpAddressSet) -> anyhow::Result<String> {
    Ok(serde_json::to_string_pretty(set)? + "\n")
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::super::entries::Edit;
    use super::*;

    fn block(store: &DirectoryStore, prefix: &str, reason: &str) -> anyhow::Result<Outcome> {
        store.edit(NAME, &|bans| Edit::block(bans, &[prefix.parse()?], None, Some(reason), Timestamp::now()))
    }

    #[test]
    fn concurrent_callers_lose_no_entry() {
        let place = tempfile::tempdir().unwrap();
        let store = &DirectoryStore::at(place.path().to_owned()).unwrap();
        std::thread::scope(|threads| {
            for host in 0..40 {
                threads.spawn(move || block(store, &format!("192.0.2.{host}/32"), "a").unwrap());
            }
        });
        assert_eq!(store.read(NAME).unwrap().unwrap().spec.entries.len(), 40);
    }

    #[test]
    fn a_reason_that_looks_like_yaml_is_read_back_unchanged() {
        let place = tempfile::tempdir().unwrap();
        let store = DirectoryStore::at(place.path().to_owned()).unwrap();
        let long = "a long reason ".repeat(9);
        let reasons = [
            "no",
            "null",
            "~",
            "010",
            "1e3",
            "0x1f",
            "a: b # c",
            "'\"\\",
            "--- {{x}} *a",
            " x ",
            "<<",
            "2026-01-01",
            &long,
        ];
        for reason in reasons {
            block(&store, "::/8", reason).unwrap();
        }
        let entries = store.read(NAME).unwrap().unwrap().spec.entries;
        assert_eq!(
            entries.iter().map(|entry| entry.comment.as_deref().unwrap()).collect::<Vec<_>>(),
            reasons
        );
    }

    #[test]
    fn a_damaged_file_is_never_overwritten() {
        let place = tempfile::tempdir().unwrap();
        let store = DirectoryStore::at(place.path().to_owned()).unwrap();
        for text in ["", "kind: [", "# none\n"] {
            fs::write(store.set_file(NAME), text).unwrap();
            assert!(block(&store, "192.0.2.7/32", "a").is_err(), "{text}");
            assert_eq!(fs::read_to_string(store.set_file(NAME)).unwrap(), text);
        }
    }

    #[test]
    #[cfg(unix)]
    fn a_link_on_the_way_to_the_directory_is_found() {
        let place = tempfile::tempdir().unwrap();
        let root = place.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("one/policies")).unwrap();
        std::os::unix::fs::symlink("one", root.join("current")).unwrap();
        let link = |path: &str| DirectoryStore::at(root.join(path)).unwrap().swappable_link();
        assert_eq!(link("one/policies"), None);
        for path in ["current", "current/", "current/policies"] {
            assert_eq!(link(path), Some(root.join("current")), "{path}");
        }
    }
}
