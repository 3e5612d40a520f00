//! Isolates each test in namespaces that are destroyed when its thread exits.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use nix::net::if_::if_nametoindex;
use sluice_datapath::{Attached, Datapath, LocalInterface, State, attached};
use sluice_testkit::{disk, netns, process, xdp};

pub struct World {
    dir: tempfile::TempDir,
}

/// Runs a test in a thread with its own network and mount namespace.
pub fn run(test: impl FnOnce(&World) + Send + 'static) {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let outcome = std::thread::spawn(move || test(&World::new())).join();
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // A directory that something is mounted on cannot be removed.
        _ = umount2(self.dir.path(), MntFlags::MNT_DETACH);
    }
}

impl World {
    fn new() -> World {
        netns::enter_new_without_ipv6().unwrap();
        let dir = tempfile::tempdir().unwrap();
        disk::mount_private_bpffs(dir.path()).unwrap();
        World { dir }
    }

    pub fn root(&self) -> PathBuf {
        self.dir.path().join("sluice")
    }

    /// Returns the pin directories of the programs, except roots.
    pub fn programs(&self) -> Vec<PathBuf> {
        let all = std::fs::read_dir(self.root().join("programs")).unwrap().map(|entry| entry.unwrap().path());
        all.filter(|dir| !dir.join("slot").exists()).collect()
    }

    pub fn bpffs(&self) -> &Path {
        self.dir.path()
    }

    /// A veth pair: the interface under test and, as `x` + its name, the end that traffic is sent from.
    pub fn veth(&self, name: &str) -> LocalInterface {
        ip(&["link", "add", name, "type", "veth", "peer", "name", &format!("x{name}")]);
        for end in [name, &format!("x{name}")] {
            ip(&["link", "set", end, "up"]);
        }
        self.interface(name)
    }

    pub fn interface(&self, name: &str) -> LocalInterface {
        let ifindex = if_nametoindex(name).unwrap();
        LocalInterface { name: name.into(), ifindex, mtu: 1500, ..LocalInterface::default() }
    }

    pub fn open(&self) -> Datapath {
        self.open_with(State::default())
    }

    pub fn open_with(&self, state: State) -> Datapath {
        Datapath::open(self.root(), state).unwrap()
    }
}

/// Returns an interface's active XDP program.
pub fn running(interface: &LocalInterface) -> Option<Attached> {
    let root_program = attached(interface.ifindex).unwrap()?;
    Some(Attached { program_id: xdp::running_program(root_program.program_id), ..root_program })
}

pub fn ip(arguments: &[&str]) {
    command("ip", arguments);
}

pub fn command(program: &str, arguments: &[&str]) {
    process::run(program, arguments).unwrap();
}

/// Polls until `done` returns true, for conditions that have no event to wait on.
#[track_caller]
pub fn eventually(what: &str, done: impl FnMut() -> bool) {
    process::assert_eventually(what, Duration::from_secs(5), done);
}

/// Keeps the calling thread, and so the packets that it sends over a veth, on its current CPU.
pub fn stay_on_one_cpu() {
    let mut cpus = nix::sched::CpuSet::new();
    cpus.set(nix::sched::sched_getcpu().unwrap()).unwrap();
    nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &cpus).unwrap();
}
