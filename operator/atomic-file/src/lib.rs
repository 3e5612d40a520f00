//! Replaces small files atomically: a reader sees the old contents or the new, never a part.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Replaces the file and waits until it is on disk. `mode` applies from the first byte, so a key is never readable by others.
pub fn write_durably(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    replace(path, bytes, mode, File::sync_all)?;
    sync_parent(path)
}

/// Replaces the file without waiting for the disk, for contents that are written again after a crash.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    /// The usual mode of a new file, which the umask then narrows.
    const DEFAULT_MODE: u32 = 0o666;
    replace(path, bytes, DEFAULT_MODE, |_| Ok(()))
}

/// Renames a damaged file or directory to `NAME.damaged-N`, with the first unused number. Returns the new path.
pub fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let mut numbered = (1_u32..).map(|number| path.with_added_extension(format!("damaged-{number}")));
    let unused = numbered.find(|other| other.symlink_metadata().is_err());
    let unused = unused.ok_or(io::ErrorKind::AlreadyExists)?;
    fs::rename(path, &unused)?;
    sync_parent(path)?;
    Ok(unused)
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    // Windows cannot open a directory as a file.
    if cfg!(windows) {
        return Ok(());
    }
    File::open(directory_of(path))?.sync_all()
}

/// The mode of a file that only its owner may read and write.
pub const PRIVATE_MODE: u32 = 0o600;

/// Gives an existing file [`PRIVATE_MODE`]. Leaves devices and pipes alone, and does nothing on Windows.
#[cfg_attr(not(unix), expect(unused_variables))]
pub fn make_private(file: &File) -> io::Result<()> {
    #[cfg(unix)]
    if file.metadata()?.is_file() {
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(PRIVATE_MODE))?;
    }
    Ok(())
}

/// Returns options for writing that give a new file this mode. On Windows, the file inherits its directory's permissions instead.
#[cfg_attr(not(unix), expect(unused_variables))]
pub fn options_with_mode(mode: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    options
}

/// The temporary file has a hidden and random name without an extension. A reader of the directory therefore skips it, also if a
/// crash has left it behind.
fn replace(path: &Path, bytes: &[u8], mode: u32, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let create = |name: &Path| options_with_mode(mode).create_new(true).open(name);
    let mut temporary = tempfile::Builder::new().prefix(".tmp").make_in(directory_of(path), create)?;
    temporary.as_file_mut().write_all(bytes)?;
    sync(temporary.as_file())?;
    temporary.persist(path)?;
    Ok(())
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn setting_a_file_aside_keeps_earlier_copies() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("ca.key");
        let copies = ["first", "second"].map(|text| {
            fs::write(&key, text).unwrap();
            set_aside(&key).unwrap()
        });
        assert!(!key.exists() && copies[1].ends_with("ca.key.damaged-2"));
        assert_eq!(copies.map(|copy| fs::read_to_string(copy).unwrap()), ["first", "second"]);
    }

    #[test]
    fn the_mode_of_the_old_file_does_not_widen_the_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("ca.key");
        write_durably(&key, b"public", 0o644).unwrap();
        write_durably(&key, b"secret", 0o600).unwrap();
        assert_eq!(fs::read(&key).unwrap(), b"secret");
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn files_with_the_same_stem_can_be_replaced_at_the_same_time() {
        let directory = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for name in ["ca.key", "ca.crt"] {
                let path = directory.path().join(name);
                scope.spawn(move || {
                    for _ in 0..200 {
                        write(&path, name.as_bytes()).unwrap();
                        assert_eq!(fs::read_to_string(&path).unwrap(), name);
                    }
                });
            }
        });
    }

    #[test]
    fn a_failed_replacement_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let occupied = directory.path().join("status.yaml");
        fs::create_dir(&occupied).unwrap();
        write(&occupied, b"text").unwrap_err();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
