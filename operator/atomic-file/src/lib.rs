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
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(parent)?.sync_all()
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

fn replace(path: &Path, bytes: &[u8], mode: u32, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    // A file left by a crash may have another mode.
    if let Err(error) = fs::remove_file(&temporary)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut file = options_with_mode(mode).create_new(true).open(&temporary)?;
    file.write_all(bytes)?;
    sync(&file)?;
    fs::rename(temporary, path)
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
    fn a_leftover_temporary_file_does_not_widen_the_mode() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("ca.key");
        let leftover = directory.path().join("ca.tmp");
        fs::write(&leftover, "left by a crash").unwrap();
        write_durably(&key, b"secret", 0o600).unwrap();
        assert_eq!(fs::read(&key).unwrap(), b"secret");
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!leftover.exists());
    }
}
