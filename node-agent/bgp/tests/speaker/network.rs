//! Links a node and a router in new network namespaces. The calling thread becomes the node.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::process::Command;

use nix::sched::{CloneFlags, setns, unshare};

pub struct Network {
    node: File,
    router: File,
    _gateway: Option<File>,
}

impl Network {
    /// The router is 192.0.2.1 and 2001:db8::1, and the node is host 2. Returns `None` if privileged tests are skipped.
    pub fn direct() -> Option<Self> {
        if std::env::var_os("SLUICE_SKIP_PRIVILEGED").is_some_and(|value| value == "1") {
            return None;
        }
        let router = enter_new_namespace();
        let network = Self { router, node: enter_new_namespace(), _gateway: None };
        link("wire", &network.router);
        network.on_router(|| configure_link(1));
        configure_link(2);
        Some(network)
    }

    /// The router is 198.51.100.2, behind a gateway.
    pub fn routed() -> Option<Self> {
        let Self { node, router: gateway, .. } = Self::direct()?;
        ip("route add 198.51.100.0/24 via 192.0.2.1");
        let router = enter_new_namespace();
        link("core", &gateway);
        ip("address add 198.51.100.2/24 dev core");
        ip("link set core up");
        ip("route add 192.0.2.0/24 via 198.51.100.1");
        enter(&gateway);
        ip("address add 198.51.100.1/24 dev core");
        ip("link set core up");
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
        enter(&node);
        Some(Self { node, router, _gateway: Some(gateway) })
    }

    pub fn on_router<T>(&self, work: impl FnOnce() -> T) -> T {
        enter(&self.router);
        let result = work();
        enter(&self.node);
        result
    }
}

fn enter(namespace: &File) {
    setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
}

fn link(name: &str, other: &File) {
    let path = format!("/proc/{}/fd/{}", std::process::id(), other.as_raw_fd());
    ip(&format!("link add {name} type veth peer name {name} netns {path}"));
}

fn enter_new_namespace() -> File {
    unshare(CloneFlags::CLONE_NEWNET)
        .expect("namespaces need root; SLUICE_SKIP_PRIVILEGED=1 skips this test");
    File::open("/proc/thread-self/ns/net").unwrap()
}

fn configure_link(host: u8) {
    ip(&format!("address add 192.0.2.{host}/24 dev wire"));
    ip(&format!("address add 2001:db8::{host}/64 dev wire nodad"));
    ip("link set wire up");
}

pub fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().unwrap().success(), "ip {arguments}");
}
