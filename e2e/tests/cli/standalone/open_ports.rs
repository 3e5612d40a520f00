//! Tests which ports stay open under an allow-list.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::Machine;

const PORTS: [u16; 7] = [22, 80, 2379, 6443, 8443, 9443, 10250];
const OUTSIDER: u8 = 1;
const ADMIN: u8 = 3;
const CLUSTER: u8 = 4;
const ALLOW: &str = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: allow}, spec: {interfaces: \
                     {names: [eth0]}, defaultAction: Drop, rules: [{name: web, action: Pass, match: {destinationPorts: [80]}}]}}";

fn machine() -> (Machine, [TcpListener; 7]) {
    let mut machine = Machine::new();
    for host in [ADMIN, CLUSTER] {
        machine.wire.ip(&["addr", "add", &format!("10.81.0.{host}/24"), "dev", "eth0"]).unwrap();
    }
    let listen = || PORTS.map(|port| TcpListener::bind(("10.81.0.2", port)).unwrap());
    let listeners = machine.machine.spawn(listen).join().unwrap();
    std::fs::write(machine.policies().join("allow.yaml"), ALLOW).unwrap();
    machine.start();
    machine.ready("");
    (machine, listeners)
}

fn open_ports(machine: &Machine, host: u8) -> Vec<u16> {
    open_ports_from(machine, [10, 81, 0, host])
}

fn open_ports_from(machine: &Machine, client: [u8; 4]) -> Vec<u16> {
    let connect = move |port| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((client, 0)).into()).unwrap();
        let server = SocketAddr::from(([10, 81, 0, 2], port));
        socket.connect_timeout(&server.into(), Duration::from_millis(500)).ok().map(|()| port)
    };
    let attempts = PORTS.map(|port| machine.wire.spawn(move || connect(port)));
    attempts.into_iter().filter_map(|attempt| attempt.join().unwrap()).collect()
}

#[test]
fn only_ssh_stays_open_unless_kubernetes_is_installed() {
    let (mut machine, _listeners) = machine();
    assert_eq!(open_ports(&machine, OUTSIDER), [22, 80]);

    machine.process.as_mut().unwrap().stop(super::PATIENCE).unwrap();
    machine.shell("mkdir /var/lib/kubelet");
    machine.start();
    // The client is on the machine's subnet.
    machine
        .until("Kubernetes' ports", |machine| open_ports(machine, OUTSIDER) == [22, 80, 6443, 9443, 10250]);
}

#[test]
fn restricted_ports_stay_open_for_the_cluster_and_the_administrators() {
    let (machine, _listeners) = machine();
    let ports = [22, 2379, 6443, 10250].map(|port| format!("{{port: {port}, protocol: TCP}}")).join(", ");
    let fleet =
        format!("failsafe: {{ports: [{ports}]}}\nadminNetworks: [10.81.0.3]\nclusterNetworks: [10.81.0.4]\n");
    std::fs::write(machine.policies().join("fleet.yaml"), &fleet).unwrap();
    machine.until("the listed ports", |machine| open_ports(machine, OUTSIDER) == [80, 2379, 6443, 10250]);

    std::fs::write(machine.policies().join("fleet.yaml"), fleet + "restrictFailsafePorts: true\n").unwrap();
    machine.until("the restriction", |machine| open_ports(machine, OUTSIDER) == [80]);
    machine.ready("");
    assert_eq!(open_ports(&machine, ADMIN), [22, 80, 2379, 6443, 10250]);
    assert_eq!(open_ports(&machine, CLUSTER), [80, 2379, 6443, 10250]);
    for (host, verdict) in [(OUTSIDER, "Drop"), (CLUSTER, "Pass")] {
        let mut explain = machine.inside("kubectl-sluice");
        explain.args(["explain", "--node-address", "10.81.0.2", "-f"]).arg(machine.policies());
        let said = super::CliOutput::of(
            explain.arg(format!("ip src=10.81.0.{host} dst=10.81.0.2 / tcp dport=2379")),
        );
        assert!(said.out.contains(&format!("{verdict}: ")), "{said:?}");
    }
}

#[test]
fn etcd_and_the_kubelet_are_closed_to_strangers() {
    let (machine, _listeners) = machine();
    for address in ["198.19.0.7", "198.19.0.8"] {
        machine.wire.ip(&["addr", "add", address, "dev", "lo"]).unwrap();
    }
    machine.machine.ip(&["route", "replace", "default", "via", "10.81.0.1"]).unwrap();
    let ports = [22, 2379, 6443, 10250].map(|port| format!("{{port: {port}, protocol: TCP}}")).join(", ");
    let fleet = format!("failsafe: {{ports: [{ports}]}}\nclusterNetworks: [198.19.0.8]\n");
    std::fs::write(machine.policies().join("fleet.yaml"), fleet).unwrap();
    machine
        .until("a stranger's ports", |machine| open_ports_from(machine, [198, 19, 0, 7]) == [22, 80, 6443]);
    assert_eq!(open_ports_from(&machine, [198, 19, 0, 8]), [22, 80, 2379, 6443, 10250]);
    assert_eq!(
        open_ports(&machine, OUTSIDER),
        [22, 80, 2379, 6443, 10250],
        "a new node of the subnet can join"
    );
}
