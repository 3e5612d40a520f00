//! Creates, connects and removes the network namespaces of the tests and the demo.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context;
use nix::sched::{CloneFlags, setns, unshare};

use crate::process::{eventually, run};

const NEEDS_ROOT: &str =
    "network namespaces need root; SLUICE_SKIP_PRIVILEGED=1 skips the tests that use them";

/// A network namespace that is deleted on drop.
#[derive(Debug)]
pub struct Netns {
    name: String,
    keep: bool,
    /// Keeps an unnamed namespace alive.
    _file: Option<File>,
}

impl Netns {
    /// Creates the namespace and brings its loopback up. Replaces a namespace of the same name from an aborted run.
    pub fn create(name: &str) -> anyhow::Result<Netns> {
        if path(name).exists() {
            ip(&["netns", "del", name])?;
        }
        ip(&["netns", "add", name]).context(NEEDS_ROOT)?;
        let netns = Netns { name: name.to_owned(), keep: false, _file: None };
        netns.ip(&["link", "set", "lo", "up"])?;
        Ok(netns)
    }

    /// Creates a namespace that leaves nothing behind, however the process exits. Its loopback is down.
    pub fn unnamed() -> anyhow::Result<Netns> {
        on_a_thread(|| enter_new().and_then(|()| Netns::current()))
    }

    /// Creates an unnamed namespace whose links carry no IPv6 packets of the kernel's own.
    pub fn without_ipv6() -> anyhow::Result<Netns> {
        on_a_thread(|| enter_new_without_ipv6().and_then(|()| Netns::current()))
    }

    /// Refers to the calling thread's namespace, and keeps it alive.
    pub fn current() -> anyhow::Result<Netns> {
        let file = File::open("/proc/thread-self/ns/net")?;
        let name = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        Ok(Netns { name, keep: true, _file: Some(file) })
    }

    /// Refers to a namespace that this value does not own, by its name or by an absolute path such as `/proc/PID/ns/net`.
    pub fn existing(name: &str) -> Netns {
        Netns { name: name.to_owned(), keep: true, _file: None }
    }

    /// Returns the name, or the path of an unnamed namespace. `ip link` accepts both after `netns`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Disables the deletion on drop.
    pub fn keep(&mut self) {
        self.keep = true;
    }

    /// Runs `ip` in the namespace.
    pub fn ip(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.run("ip", arguments)
    }

    /// Runs a tool in the namespace, and returns its standard output.
    pub fn run(&self, tool: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.inside(|| run(tool, arguments));
        output.map_err(|error| anyhow::anyhow!("in {}: {error:#}", self.name))
    }

    /// Creates a veth pair between `outer` in the caller's namespace and `eth0` in this one, and brings both ends up.
    pub fn plug(&self, outer: &str, mac: &str) -> anyhow::Result<()> {
        ip(&["link", "add", outer, "type", "veth", "peer", "name", "eth0", "netns", &self.name])?;
        ip(&["link", "set", outer, "up"])?;
        self.ip(&["link", "set", "eth0", "address", mac, "up"]).map(drop)
    }

    /// Builds a command that runs in the namespace. Uses nsenter, because `ip netns exec` would hide the BPF file system.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", path(&self.name).display())).arg(program);
        command
    }

    pub fn sysctl(&self, key: &str, value: &str) -> anyhow::Result<()> {
        self.run("sysctl", &["-qw", &format!("{key}={value}")]).map(drop)
    }

    /// Waits until duplicate address detection has ended. Until then, the kernel cannot resolve IPv6 neighbours for forwarded
    /// packets or for replies from a VIP.
    pub fn wait_for_link_local(&self, interface: &str) -> anyhow::Result<()> {
        let usable = || self.ip(&["-6", "addr", "show", "dev", interface, "scope", "link", "-tentative"]);
        eventually(Duration::from_secs(30), || Ok(usable()?.contains("inet6").then_some(())))
    }

    /// Runs `work` in the namespace, and waits for it. Its sockets and child processes stay in the namespace.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        on_a_thread(|| join(&self.name).and_then(|()| work()))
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

/// Moves the calling thread into a new namespace, which its child processes inherit.
pub fn enter_new() -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context(NEEDS_ROOT)
}

/// Like [`enter_new`], but keeps the kernel's own IPv6 packets off the links, so that they carry only test traffic.
pub fn enter_new_without_ipv6() -> anyhow::Result<()> {
    enter_new()?;
    Ok(std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1")?)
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

/// Returns the index of an interface in the caller's namespace.
pub fn index(interface: &str) -> anyhow::Result<u32> {
    nix::net::if_::if_nametoindex(interface).with_context(|| interface.to_owned())
}

pub fn mac(netns: &Netns, interface: &str) -> anyhow::Result<[u8; 6]> {
    let text = netns.ip(&["-j", "link", "show", "dev", interface])?;
    let links: serde_json::Value = serde_json::from_str(&text)?;
    let mac = links[0]["address"].as_str().with_context(|| format!("{interface} has no MAC address"))?;
    let bytes: Result<Vec<u8>, _> = mac.split(':').map(|byte| u8::from_str_radix(byte, 16)).collect();
    bytes?.try_into().ok().with_context(|| format!("{mac} is not a MAC address"))
}

fn on_a_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn path(name: &str) -> PathBuf {
    PathBuf::from("/run/netns").join(name)
}
