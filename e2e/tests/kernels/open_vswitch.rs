//! Tests `defaultRoute` on a bridge of Open vSwitch's kernel datapath.

use std::io::Read;

use socket2::{Domain, Socket, Type};

use super::guest::{SWITCH_CLIENT, SWITCH_UPLINK, configure, fleet, move_nic, poll, wait_for_status};
use crate::filter::open_vswitch::start_switch;
use crate::filter::stacked::{GUEST, NODE, reaches, write_filter};

const IP_IN_IP: i32 = 4;

fn balancer(backend: &str) -> String {
    format!(
        "{{apiVersion: sluice.dev/v1alpha1, kind: XdpLoadBalancer, metadata: {{name: shop}}, spec: {{interfaces: {{defaultRoute: \
         true}}, addresses: [10.80.1.200], ports: [{{name: https, protocol: TCP, port: 443}}], backends: {{static: [{{address: \
         {backend}}}]}}, healthCheck: {{enabled: false}}}}}}"
    )
}

#[test]
#[ignore = "needs a guest: run `make test-kernels`"]
fn the_default_route_selects_the_nic_below_the_bridge() {
    let (mut fleet, _directory) = fleet("slko", SWITCH_CLIENT);
    configure(&fleet.hub, "link delete to-edge-1; link set wire mtu 1500; address add 10.80.1.1/24 dev wire");
    move_nic(SWITCH_UPLINK, &fleet.edges[0].netns, "eth0");
    let _switch = start_switch(&fleet, "system");
    fleet.write_policy("fleet.yaml", "addressPools: [{name: lan, prefixes: [10.80.1.200/32]}]").unwrap();
    write_filter(&fleet, "{defaultRoute: true}", "Drop");
    fleet.start().unwrap();
    assert_eq!(wait_for_status(&fleet, "web", |status| status.ready == "True").warnings, [""; 0]);
    assert!(fleet.is_attached(0).unwrap() && !reaches(&fleet, NODE) && !reaches(&fleet, GUEST));

    let wait = |what: &str, holds: &dyn Fn() -> bool| {
        assert!(
            poll(|| holds().then_some(())).is_some(),
            "{what}: {:?}{}",
            fleet.statuses(),
            fleet.log_tails()
        );
    };
    fleet.write_policy("web.yaml", &balancer("10.80.1.2")).unwrap();
    wait("the node as a backend", &|| reaches(&fleet, 200) && reaches(&fleet, GUEST));
    let tunnel = fleet
        .hub
        .inside(|| Ok(Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(IP_IN_IP.into()))?))
        .unwrap();
    fleet.write_policy("web.yaml", &balancer("10.80.1.1")).unwrap();
    wait("the client's SYN in the tunnel", &|| {
        reaches(&fleet, 200);
        let next = || {
            let mut headers = [0; 40];
            (&tunnel).read_exact(&mut headers).ok().map(|()| headers)
        };
        std::iter::from_fn(next).any(|packet| packet[32..] == [10, 80, 1, 1, 10, 80, 1, 200])
    });
}
