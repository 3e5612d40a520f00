//! Two network namespaces joined by a veth pair. Dropping the sandbox deletes them.

use sluice_testkit::netns::Netns;
use sluice_testkit::{process, skips_privileged};

/// The inner namespace has `eth0` (192.0.2.1/24, 2001:db8::1/64, 02:00:00:00:00:01). The peer has .2 and ::2,
/// and is the IPv4 default gateway.
pub struct Sandbox {
    inside: Netns,
    _outside: Netns,
}

impl Sandbox {
    /// Returns `None` if privileged tests are skipped.
    pub fn new() -> Option<Sandbox> {
        if skips_privileged() {
            return None;
        }
        let [inside, outside] = [(); 2].map(|()| Netns::unnamed().expect("a namespace"));
        let ip =
            |netns: &Netns, line: &str| netns.ip(&line.split(' ').collect::<Vec<_>>()).expect("ip succeeds");
        ip(&inside, &format!("link add eth0 type veth peer name eth0 netns {}", outside.name()));
        for (netns, last) in [(&inside, 1), (&outside, 2)] {
            ip(netns, "link set lo up");
            ip(netns, &format!("link set eth0 address 02:00:00:00:00:0{last} addrgenmode none"));
            ip(netns, &format!("address add 192.0.2.{last}/24 dev eth0"));
            ip(netns, &format!("address add 2001:db8::{last}/64 dev eth0 nodad"));
            // Neighbour solicitations need the link-local address, and `nodad` makes it usable immediately.
            ip(netns, &format!("address add fe80::{last}/64 dev eth0 nodad"));
            ip(netns, "link set eth0 up");
        }
        ip(&inside, "route add default via 192.0.2.2");
        Some(Sandbox { inside, _outside: outside })
    }

    /// Runs the future on a new thread and runtime in the inner namespace. Its sockets and child processes
    /// inherit that namespace.
    pub fn enter(&self, test: impl Future<Output = ()> + Send) {
        let result = self.inside.inside(|| {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(test);
            Ok(())
        });
        result.expect("a runtime in the namespace");
    }
}

/// Runs a command in the calling thread's namespace.
pub fn run(program: &str, arguments: &[&str]) {
    process::run(program, arguments).expect("the command succeeds");
}
