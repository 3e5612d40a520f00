//! Tests that health checks see what a client sees, and that the agent maintains a backend's setup.

use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};

use serde_json::{Value, json};
use sluice_testkit::netns::{End, connect};

use super::lan::{Lan, VIPS, backends, check, sh, v4, v6};

fn health(lan: &Lan, address: &str) -> (String, String) {
    let status = lan.status("web");
    let found =
        status["backends"].as_array().into_iter().flatten().find(|backend| backend["address"] == address);
    let text = |field: &str| found.and_then(|backend| backend[field].as_str()).unwrap_or_default().to_owned();
    (text("health"), text("message"))
}

fn wait_health(lan: &Lan, address: impl ToString, expected: &str, message: &str) {
    let address = address.to_string();
    lan.wait_until(&format!("{address} is {expected}: {message}"), || {
        let (health, why) = health(lan, &address);
        health == expected && why.contains(message)
    });
}

/// The threads end with the test's process.
fn serve_http_and_udp(lan: &Lan) {
    let listener = lan.node(2).spawn(|| TcpListener::bind("[::]:8080")).join().unwrap().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 1024];
            let is_ready = stream.read(&mut request).is_ok() && request.starts_with(b"GET /ready ");
            _ = write!(
                stream,
                "HTTP/1.1 {}\r\nContent-Length: 0\r\n\r\n",
                if is_ready { "200 OK" } else { "503 Unavailable" }
            );
        }
    });
    let socket = lan.node(2).spawn(|| UdpSocket::bind((VIPS[0], 53))).join().unwrap().unwrap();
    std::thread::spawn(move || {
        let mut datagram = [0; 64];
        while let Ok((length, from)) = socket.recv_from(&mut datagram) {
            _ = socket.send_to(&datagram[..length], from);
        }
    });
}

/// Node 2 has its backend address on a second NIC, which the load balancer does not name.
#[test]
fn the_setup_of_a_backend_is_complete_repaired_and_restored() {
    let lan = Lan::open("slbs", &["edge", "web"]);
    let (backend, sysctls) = (
        lan.node(2),
        "sysctl -n net.ipv4.conf.eth0.arp_ignore net.ipv4.conf.eth0.arp_announce net.ipv4.conf.eth1.rp_filter",
    );
    let router = End { netns: &lan.fleet.hub, interface: "second", addresses: &["198.51.101.1/30"] };
    connect(router, End { netns: backend, interface: "eth1", addresses: &["198.51.101.2/30"] }).unwrap();
    sh(&lan.fleet.hub, "ethtool -K second tx off gro on");
    sh(backend, "sysctl -qw net.ipv4.conf.eth1.rp_filter=1");
    let (original, _server) = (sh(backend, sysctls), lan.serve(2, "::", 80));
    lan.write("web", json!({"backends": backends([("198.51.101.2".parse().unwrap(), 1)]), "healthCheck": check("tcp", json!({"port": 80}))}));
    VIPS.iter().for_each(|vip| lan.wait_served(vip, 80, 2));
    wait_health(&lan, "198.51.101.2", "Healthy", "");

    let neighbour = "2001:db8:1::201";
    assert!(
        sh(backend, &format!("ip route get {neighbour}")).contains(&format!("src {}", v6(2))),
        "the VIP is the closest match"
    );
    let own_mac = sh(backend, "ip -br link show eth0 | awk '{print $3}'");
    sh(&lan.fleet.hub, "ip neigh flush dev lan");
    sh(backend, "ip neigh flush dev eth0");
    lan.wait_served(VIPS[0], 80, 2);
    assert!(
        !sh(&lan.fleet.hub, &format!("ip neigh show {}", VIPS[0])).contains(&own_mac),
        "the router learnt the VIP from the backend"
    );

    let configured = sh(backend, sysctls);
    sh(backend, "ip addr flush dev lo to 192.0.2.0/24; ip addr flush dev lo to 2001:db8:1::/64");
    sh(backend, "sysctl -qw net.ipv4.conf.eth0.arp_ignore=0 net.ipv4.conf.eth1.rp_filter=1");
    lan.wait_until("the sysctls are repaired", || sh(backend, sysctls) == configured);
    VIPS.iter().for_each(|vip| lan.wait_served(vip, 80, 2));

    std::fs::remove_file(lan.fleet.policies().join("web.yaml")).unwrap();
    lan.wait_until("the node is as it was", || {
        sh(backend, sysctls) == original && !sh(backend, "ip addr show lo").contains("200/")
    });
}

mod slow {
    use super::*;

    /// Node 2 has an agent. Node 3 has a server and no tunnel.
    #[test]
    fn checks_cover_the_tunnel_and_the_listener_on_the_vip() {
        let lan = Lan::open("slhc", &["edge", "web", ""]);
        let write = |check: Value| {
            let ports = json!(
                [80, 8080].map(|port| json!({"name": format!("p{port}"), "protocol": "TCP", "port": port}))
            );
            let ports = [
                ports.as_array().unwrap().clone(),
                vec![json!({"name": "dns", "protocol": "UDP", "port": 53})],
            ]
            .concat();
            let backends = backends([(v4(2), 1), (v6(2), 1), (v4(3), 1)]);
            lan.write("web", json!({"ports": ports, "backends": backends, "healthCheck": check}));
        };
        let (own_address_only, _plain) = (lan.serve(2, &v4(2).to_string(), 80), lan.serve(3, "::", 80));
        write(check("tcp", json!({"port": 80})));
        wait_health(&lan, v4(3), "Unhealthy", "no reply through the IPIP tunnel");
        wait_health(&lan, v4(2), "Unhealthy", "refused");
        drop(own_address_only);
        let _on_the_vips = VIPS.map(|vip| lan.serve(2, vip, 80));
        [v4(2), v6(2)].into_iter().for_each(|address| wait_health(&lan, address, "Healthy", ""));
        lan.wait_served(VIPS[0], 80, 2);
        (0..20).for_each(|_| assert_eq!(lan.ask(VIPS[0], 80, 1001).unwrap(), 2));

        serve_http_and_udp(&lan);
        write(check("http", json!({"port": 8080, "path": "/broken"})));
        wait_health(&lan, v4(2), "Unhealthy", "503");
        write(check("http", json!({"port": 8080, "path": "/ready"})));
        [v4(2), v6(2)].into_iter().for_each(|address| wait_health(&lan, address, "Healthy", ""));
        write(check("udp", json!({"port": 53, "send": "ping", "expect": "pong"})));
        wait_health(&lan, v4(2), "Unhealthy", "");
        write(check("udp", json!({"port": 53, "send": "ping", "expect": "ping"})));
        wait_health(&lan, v4(2), "Healthy", "");

        let _side_ports = [2, 3].map(|number| lan.serve(number, "::", 9000));
        write(check("tcp", json!({"port": 9000})));
        wait_health(&lan, v6(2), "Healthy", "");
        wait_health(&lan, v4(3), "Unhealthy", "tunnel");
    }
}
