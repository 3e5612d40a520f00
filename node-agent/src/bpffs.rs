//! Mounts the BPF file system, which a machine without systemd or a node in a container may lack.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};

/// Mounts a BPF file system on the parent of `pins`, unless `pins` is already on one. Returns the new mount point.
pub fn ensure(pins: &Path) -> anyhow::Result<Option<PathBuf>> {
    let existing = pins.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    if statfs(existing).with_context(|| existing.display().to_string())?.filesystem_type() == BPF_FS_MAGIC {
        return Ok(None);
    }
    let mount_point = match pins.parent() {
        Some(parent) if parent != Path::new("/") => parent,
        _ => bail!("--bpffs {}: write a path like /sys/fs/bpf/sluice", pins.display()),
    };
    fs::create_dir_all(mount_point).with_context(|| mount_point.display().to_string())?;
    // A mount would hide the directory's contents.
    let is_empty =
        fs::read_dir(mount_point).with_context(|| mount_point.display().to_string())?.next().is_none();
    ensure!(
        is_empty,
        "--bpffs {}: {} is neither empty nor a bpf file system: run `mount -t bpf bpf /sys/fs/bpf` and pass a path \
         below it",
        pins.display(),
        mount_point.display()
    );
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("bpf"), mount_point, Some("bpf"), flags, Some("mode=0700"))
        .with_context(|| format!("mounting a bpf file system at {} needs root", mount_point.display()))?;
    Ok(Some(mount_point.to_owned()))
}

/// Moves the calling thread into a mount namespace, and runs [`ensure()`] there.
///
/// A pod cannot use mount propagation instead, because k3d and Docker Desktop do not share `/sys`.
pub fn ensure_in(namespace: &Path, pins: &Path) -> anyhow::Result<Option<PathBuf>> {
    let context = || format!("cannot enter the mount namespace {}", namespace.display());
    let file = fs::File::open(namespace).with_context(context)?;
    // A thread that shares its root directory with others cannot change its mount namespace.
    unshare(CloneFlags::CLONE_FS)
        .and_then(|()| setns(file, CloneFlags::CLONE_NEWNS))
        .with_context(context)?;
    ensure(pins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_files_is_not_hidden_by_a_mount() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("precious"), "").expect("a file");
        let error = ensure(&directory.path().join("sluice")).expect_err("not empty").to_string();
        assert!(error.contains("mount -t bpf"), "{error}");
    }
}
