//! Links a node and a router in new network namespaces. The calling thread becomes the node.

use sluice_testkit::netns::{self, End, Netns, connect};
use sluice_testkit::skips_privileged;

pub struct Network {
    pub router: Netns,
    _gateway: Option<Netns>,
}

impl Network {
    /// The router is 192.0.2.1 and 2001:db8::1, and the node is host 2. Returns `None` if privileged tests are skipped.
    pub fn direct() -> Option<Self> {
        if skips_privileged() {
            return None;
        }
        netns::enter_new().unwrap();
        let (node, router) = (Netns::current().unwrap(), Netns::unnamed().unwrap());
        let end = |netns, addresses| End { netns, interface: "wire", addresses };
        connect(
            end(&router, &["192.0.2.1/24", "2001:db8::1/64"]),
            end(&node, &["192.0.2.2/24", "2001:db8::2/64"]),
        )
        .unwrap();
        Some(Self { router, _gateway: None })
    }

    /// The router is 198.51.100.2, behind a gateway.
    pub fn routed() -> Option<Self> {
        let (gateway, router) = (Self::direct()?.router, Netns::unnamed().unwrap());
        let end = |netns, addresses| End { netns, interface: "core", addresses };
        connect(end(&router, &["198.51.100.2/24"]), end(&gateway, &["198.51.100.1/24"])).unwrap();
        ip("route add 198.51.100.0/24 via 192.0.2.1");
        router.ip(&["route", "add", "192.0.2.0/24", "via", "198.51.100.1"]).unwrap();
        gateway.sysctl("net.ipv4.ip_forward", "1").unwrap();
        Some(Self { router, _gateway: Some(gateway) })
    }
}

pub fn ip(arguments: &str) {
    netns::ip(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
}
