//! Tests that an uplink is filtered across boots and restarts.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use nix::sys::signal::Signal;
use sluice_plan::{FailsafeEntry, Interfaces, NodePlan};
use sluice_proto::v1::VerdictStage;

use crate::Node;
use crate::network::{Network, TIMEOUT, WAN, eventually};
use crate::operator::Operator;
use crate::plans::{closes_ports, drops_ping};

const CLOSED: u16 = 5432;

fn configure(network: &Network, script: &str) {
    network.edge.run("sh", &["-ec", script]).expect("the commands succeed");
}

fn with_selector(mut plan: NodePlan, selector: &Interfaces) -> NodePlan {
    plan.filters.parts.iter_mut().for_each(|part| part.interfaces = selector.clone());
    plan
}

fn default_route() -> Interfaces {
    Interfaces { default_route: true, ..Interfaces::default() }
}

/// Applies the plan, and then stops the operator and the agent.
fn store_plan(node: &Node<'_>, plan: &NodePlan) {
    node.network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        operator.plan(1, plan);
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        operator.stop().await;
        assert!(agent.end(Signal::SIGTERM).success());
    });
}

/// Loses the pins, and creates `wan` anew: down, without an address, and with another index.
fn reboot(node: &Node<'_>) {
    std::fs::remove_dir_all(&node.bpffs).expect("remove the pins");
    node.network.unplug("wan");
    let hub = node.network.hub.name();
    configure(node.network, &format!("ip link add wan type veth peer name wan netns {hub}"));
}

#[test]
fn after_a_boot_an_interface_is_filtered_before_it_is_up() {
    let outward = Interfaces { outward: true, ..Interfaces::default() };
    for (name, selector, setup) in
        [("uplink", default_route(), "ip route add default via 10.94.0.1"), ("outward", outward, "true")]
    {
        let Some(network) = Network::new(name) else { return };
        let node = Node::new(&network);
        configure(&network, setup);
        store_plan(&node, &with_selector(drops_ping(1, "wan"), &selector));

        reboot(&node);
        let _agent = node.start();
        eventually("the filter to be attached", || network.xdp_on("wan").is_some());
    }
}

#[test]
fn an_uplink_stays_filtered_when_the_agent_restarts_after_the_route_has_moved() {
    let Some(network) = Network::new("moved") else { return };
    let node = Node::new(&network);
    configure(&network, "ip route add default via 10.94.0.1");
    store_plan(&node, &with_selector(drops_ping(1, "wan"), &default_route()));

    configure(&network, "ip route replace default via 10.93.0.1");
    let _agent = node.start();
    eventually("the stored plan to be restored", || node.log().contains("restored the stored plan"));
    assert!(network.xdp_on("eth0").is_some(), "the new uplink is filtered too");
    assert!(!network.answers_ping(WAN));
}

/// Both ends of a connection from the hub to a port of the edge.
struct Connection {
    client: TcpStream,
    server: TcpStream,
    _listener: TcpListener,
}

impl Connection {
    fn open(network: &Network, port: u16) -> Connection {
        let listener = network.listen_in_edge(port);
        let connect = || Ok(TcpStream::connect((format!("{WAN}.2"), port))?);
        let client = network.hub.inside(connect).expect("the port is open");
        let (server, _) = listener.accept().expect("the connection arrives");
        server.set_read_timeout(Some(TIMEOUT)).expect("set the timeout");
        Connection { client, server, _listener: listener }
    }

    fn carries_data(&mut self) -> bool {
        self.client.write_all(b"x").is_ok() && self.server.read_exact(&mut [0]).is_ok()
    }

    fn is_reset(&self) -> bool {
        self.server.peer_addr().is_err()
    }
}

#[test]
fn a_connection_to_a_closed_port_is_spared_only_if_it_is_older_than_the_filter() {
    const OPEN: u16 = 8080;
    let Some(network) = Network::new("slip") else { return };
    let node = Node::new(&network);
    let mut older = Connection::open(&network, CLOSED);
    store_plan(&node, &closes_ports("wan", &[CLOSED]));
    assert!(older.carries_data());
    drop(older);

    // The network comes up before the agent, as it does in Kubernetes.
    std::fs::remove_dir_all(&node.bpffs).expect("remove the pins");
    eventually("the filter to be detached", || network.xdp_on("wan").is_none());
    let slipped = Connection::open(&network, CLOSED);
    let mut allowed = Connection::open(&network, OPEN);
    let _agent = node.start();
    eventually("the connection to be reset", || slipped.is_reset());
    assert!(allowed.carries_data());
}

#[test]
fn an_ssh_session_survives_a_boot_although_the_failsafe_does_not_cover_it() {
    let Some(network) = Network::new("session") else { return };
    let node = Node::new(&network);
    let mut plan = closes_ports("wan", &[FailsafeEntry::SSH_PORT, CLOSED]);
    plan.failsafe.ports.retain(|port| !port.is_ssh());
    store_plan(&node, &plan);

    std::fs::remove_dir_all(&node.bpffs).expect("remove the pins");
    eventually("the filter to be detached", || network.xdp_on("wan").is_none());
    let mut session = Connection::open(&network, FailsafeEntry::SSH_PORT);
    let slipped = Connection::open(&network, CLOSED);
    let _agent = node.start();
    eventually("the other connection to be reset", || slipped.is_reset());
    assert!(session.carries_data());
}
