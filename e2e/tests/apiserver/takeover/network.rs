//! The uplink and the backup link of a node. Both lead to the test's own namespace.

use std::net::Ipv4Addr;
use std::time::Duration;

use sluice_testkit::netns::{End, Netns, connect, ip, mac};

use super::world::OPERATOR;

/// The time for which a booting node has its address, but no default route.
const ROUTE_DELAY: Duration = Duration::from_millis(300);

pub struct Network {
    netns: Netns,
    uplink: Link,
    backup: Link,
}

#[derive(Clone, Copy)]
struct Link {
    interface: &'static str,
    address: Ipv4Addr,
    gateway: Ipv4Addr,
}

impl Link {
    /// `peer` names the end in the test's namespace, and `prefix` has the first three bytes of both addresses.
    fn create(netns: &Netns, interface: &'static str, peer: &str, prefix: [u8; 3]) -> Link {
        let host = |number| Ipv4Addr::new(prefix[0], prefix[1], prefix[2], number);
        let link = Link { interface, address: host(2), gateway: host(1) };
        let far = End { netns, interface, addresses: &[&format!("{}/24", link.address)] };
        let near = End {
            netns: &Netns::current().unwrap(),
            interface: peer,
            addresses: &[&format!("{}/24", link.gateway)],
        };
        connect(near, far).unwrap();

        // With ARP, the datagrams for a node that is off would wait in a queue and arrive after its boot.
        let hardware_address = mac(netns, interface).unwrap().map(|byte| format!("{byte:02x}")).join(":");
        let address = link.address.to_string();
        ip(&["neigh", "replace", &address, "lladdr", &hardware_address, "dev", peer, "nud", "permanent"])
            .unwrap();
        link
    }
}

impl Network {
    pub fn create(netns: &Netns, node: &str, subnet: u8) -> Network {
        let uplink = Link::create(netns, "eth0", node, [10, 81, subnet]);
        let backup = Link::create(netns, "eth1", &format!("{node}-backup"), [10, 82, subnet]);
        let network = Network { netns: Netns::existing(netns.name()), uplink, backup };
        network.add_routes();
        network
    }

    /// Returns the address of the uplink.
    pub fn address(&self) -> Ipv4Addr {
        self.uplink.address
    }

    /// Gives the default route to the backup link until the next boot. Packets still arrive at the uplink.
    pub fn move_default_route(&self) {
        self.route_by(self.backup);
    }

    /// Leaves the uplink as a boot finds it.
    pub fn take_down(&self) {
        let Link { interface, address, .. } = self.uplink;
        self.ip("route del default");
        // The address goes first, because a veth stops its XDP program before it stops receiving.
        self.ip(&format!("addr del {address}/24 dev {interface}"));
        self.ip(&format!("link set {interface} down"));
    }

    pub fn bring_up(&self) {
        let Link { interface, address, .. } = self.uplink;
        self.ip(&format!("link set {interface} up"));
        self.ip(&format!("addr add {address}/24 dev {interface}"));
        std::thread::sleep(ROUTE_DELAY);
        self.add_routes();
    }

    pub fn has_xdp_program(&self) -> bool {
        self.ip("link show").contains("xdp")
    }

    fn add_routes(&self) {
        self.ip(&format!("route replace {} via {}", OPERATOR.ip(), self.uplink.gateway));
        self.route_by(self.uplink);
    }

    fn route_by(&self, link: Link) {
        self.ip(&format!("route replace default via {}", link.gateway));
    }

    fn ip(&self, line: &str) -> String {
        self.netns.ip(&Vec::from_iter(line.split(' '))).unwrap()
    }
}
