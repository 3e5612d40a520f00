//! Mounts file systems for tests: small disks that can be filled, and private BPF file systems.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};

/// Moves the calling thread into a new mount namespace, and mounts an empty BPF file system there.
pub fn mount_private_bpffs(path: &Path) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).context("a mount namespace needs root")?;
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    Ok(mount(Some("bpf"), path, Some("bpf"), MsFlags::empty(), none)?)
}

/// An 8 MiB tmpfs that is unmounted on drop.
pub struct Disk(PathBuf);

impl Disk {
    pub fn at(path: PathBuf) -> anyhow::Result<Disk> {
        fs::create_dir_all(&path)?;
        mount(Some("tmpfs"), &path, Some("tmpfs"), MsFlags::empty(), Some("size=8m"))
            .context("needs root")?;
        Ok(Disk(path))
    }

    pub fn fill(&self) -> io::Result<()> {
        match io::copy(&mut io::repeat(0), &mut fs::File::create(self.ballast())?) {
            Err(error) if error.kind() != ErrorKind::StorageFull => Err(error),
            _ => Ok(()),
        }
    }

    pub fn make_room(&self) -> io::Result<()> {
        fs::remove_file(self.ballast())
    }

    fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = umount2(&self.0, MntFlags::MNT_DETACH) {
            eprintln!("{} stays mounted: {error}", self.0.display());
        }
    }
}
