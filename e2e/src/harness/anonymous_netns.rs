//! Creates unnamed network namespaces for benchmarks and differential tests.
//!
//! Because they have no names, they leave nothing behind, however the process exits.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::thread;

use anyhow::{Context, anyhow};
use nix::sched::{CloneFlags, setns, unshare};

use crate::harness::netns::ip;

/// A network namespace that this handle keeps alive.
#[derive(Debug)]
pub struct AnonymousNetns(File);

impl AnonymousNetns {
    pub fn create() -> anyhow::Result<AnonymousNetns> {
        let namespace = on_a_thread(|| {
            leave()?;
            Ok(AnonymousNetns(File::open("/proc/thread-self/ns/net")?))
        })?;
        namespace.inside(disable_ipv6)?;
        Ok(namespace)
    }

    /// Moves the calling thread into the namespace.
    pub fn enter(&self) -> anyhow::Result<()> {
        Ok(setns(&self.0, CloneFlags::CLONE_NEWNET)?)
    }

    /// Runs `work` in the namespace. Its child processes inherit the namespace.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        on_a_thread(|| {
            self.enter()?;
            work()
        })
    }

    /// Creates a veth pair between `outer` in the caller's namespace and `eth0` in this one, and brings both ends up.
    pub fn connect(&self, outer: &str, mac: &str) -> anyhow::Result<()> {
        let namespace = format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd());
        ip(&["link", "add", outer, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
        ip(&["link", "set", outer, "up"])?;
        self.inside(|| ip(&["link", "set", "eth0", "address", mac, "up"]).map(drop))
    }
}

/// Moves the calling thread into a new namespace, which its child processes inherit.
pub fn leave() -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("a network namespace: root is needed")?;
    disable_ipv6()
}

/// Index of an interface in the caller's namespace.
pub fn index(interface: &str) -> anyhow::Result<u32> {
    nix::net::if_::if_nametoindex(interface).with_context(|| interface.to_owned())
}

/// Keeps the kernel's own IPv6 packets off the links, so that they carry only test traffic.
fn disable_ipv6() -> anyhow::Result<()> {
    for which in ["all", "default"] {
        std::fs::write(format!("/proc/sys/net/ipv6/conf/{which}/disable_ipv6"), "1")?;
    }
    Ok(())
}

fn on_a_thread<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    let ended = thread::scope(|scope| scope.spawn(work).join());
    ended.unwrap_or_else(|_| Err(anyhow!("a thread in a namespace panicked")))
}
