//! Creates, connects and removes the network namespaces of the tests and the demo.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, bail};
use nix::sched::{CloneFlags, setns};

use crate::harness::process::{eventually, run};

/// A named network namespace that is deleted on drop.
#[derive(Debug)]
pub struct Netns {
    name: String,
    keep: bool,
}

impl Netns {
    /// Creates the namespace and brings its loopback up. Replaces a namespace of the same name from an aborted run.
    pub fn create(name: &str) -> anyhow::Result<Netns> {
        if path(name).exists() {
            ip(&["netns", "del", name])?;
        }
        ip(&["netns", "add", name])?;
        let netns = Netns { name: name.to_owned(), keep: false };
        netns.ip(&["link", "set", "lo", "up"])?;
        Ok(netns)
    }

    /// Refers to a namespace that this value does not own, by its name or by an absolute path such as `/proc/PID/ns/net`.
    pub fn existing(name: &str) -> Netns {
        Netns { name: name.to_owned(), keep: true }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Disables the deletion on drop.
    pub fn keep(&mut self) {
        self.keep = true;
    }

    /// Runs `ip` in the namespace.
    pub fn ip(&self, arguments: &[&str]) -> anyhow::Result<String> {
        ip(&[&["-n", self.name.as_str()], arguments].concat())
    }

    /// Builds a command that runs in the namespace. Uses nsenter, because `ip netns exec` would hide the BPF file system.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", path(&self.name).display())).arg(program);
        command
    }

    pub fn sysctl(&self, key: &str, value: &str) -> anyhow::Result<()> {
        let status = self.command("sysctl").args(["-qw", &format!("{key}={value}")]).status()?;
        if !status.success() {
            bail!("sysctl {key}={value} in {}: {status}", self.name);
        }
        Ok(())
    }

    /// Waits until duplicate address detection has ended. Until then, the kernel cannot resolve IPv6 neighbours for forwarded
    /// packets or for replies from a VIP.
    pub fn wait_for_link_local(&self, interface: &str) -> anyhow::Result<()> {
        let usable = || self.ip(&["-6", "addr", "show", "dev", interface, "scope", "link", "-tentative"]);
        eventually(Duration::from_secs(30), || Ok(usable()?.contains("inet6").then_some(())))
    }

    /// Runs `work` on a new thread in the namespace.
    pub fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        let name = self.name.clone();
        thread::spawn(move || {
            join(&name).expect("join the namespace");
            work()
        })
    }
}

impl Drop for Netns {
    fn drop(&mut self) {
        if !self.keep
            && let Err(error) = ip(&["netns", "del", &self.name])
        {
            eprintln!("cannot delete namespace {}: {error:#}", self.name);
        }
    }
}

/// Moves the calling thread into a namespace.
pub fn join(name: &str) -> anyhow::Result<()> {
    let file = File::open(path(name)).with_context(|| format!("namespace {name}"))?;
    setns(file, CloneFlags::CLONE_NEWNET).with_context(|| format!("join namespace {name}: root is needed"))
}

/// One end of a veth pair.
#[derive(Clone, Copy, Debug)]
pub struct End<'a> {
    pub netns: &'a Netns,
    pub interface: &'a str,
    /// IPv4 or IPv6 addresses in CIDR notation.
    pub addresses: &'a [&'a str],
}

/// Creates a veth pair and brings both ends up.
pub fn connect(a: End<'_>, b: End<'_>) -> anyhow::Result<()> {
    a.netns.ip(&[
        "link",
        "add",
        a.interface,
        "type",
        "veth",
        "peer",
        "name",
        b.interface,
        "netns",
        b.netns.name(),
    ])?;
    for end in [a, b] {
        for address in end.addresses {
            let family: &[&str] = if address.contains(':') { &["nodad"] } else { &[] };
            end.netns.ip(&[&["addr", "add", address, "dev", end.interface], family].concat())?;
        }
        end.netns.ip(&["link", "set", end.interface, "up"])?;
    }
    Ok(())
}

/// Runs `ip` in the caller's namespace.
pub fn ip(arguments: &[&str]) -> anyhow::Result<String> {
    run("ip", arguments)
}

pub fn mac(netns: &Netns, interface: &str) -> anyhow::Result<[u8; 6]> {
    let text = netns.ip(&["-j", "link", "show", "dev", interface])?;
    let links: serde_json::Value = serde_json::from_str(&text)?;
    let mac = links[0]["address"].as_str().with_context(|| format!("{interface} has no MAC address"))?;
    let bytes: Result<Vec<u8>, _> = mac.split(':').map(|byte| u8::from_str_radix(byte, 16)).collect();
    bytes?.try_into().ok().with_context(|| format!("{mac} is not a MAC address"))
}

fn path(name: &str) -> PathBuf {
    PathBuf::from("/run/netns").join(name)
}
