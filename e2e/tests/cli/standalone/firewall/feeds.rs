//! Tests that a feed with the private ranges cuts none of the machine's own networks.

use std::io::{Read, Write};
use std::net::TcpListener;

use super::Server;
use crate::cli::run::CliOutput;

const NEIGHBOUR: &str = "10.81.0.7";
const LISTED_BY_HAND: &str = "10.81.0.9";
const GATEWAY: &str = "2001:db8:1::1";
const ADMINISTRATOR: &str = "10.7.0.1";
const STRANGERS: [&str; 2] = ["10.9.0.1", "2001:db8:19::7"];

fn serve_list(server: &Server) {
    let listener = server.machine.machine.inside(|| Ok(TcpListener::bind("127.0.0.1:8000")?)).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().take(100).flatten() {
            _ = stream.read(&mut [0; 4096]);
            _ = write!(stream, "HTTP/1.1 200 OK\r\n\r\n10.0.0.0/8\n2001:db8::/32\n");
        }
    });
}

#[test]
fn a_feed_blocks_strangers_but_not_the_lan_the_gateway_or_the_administrator() {
    let mut server = Server::new();
    serve_list(&server);
    let targets = "feedTargets: [{prefix: 127.0.0.1, ports: [8000]}]";
    server.write("fleet.yaml", &format!("{targets}\nadminNetworks: [{ADMINISTRATOR}/32]"));
    let set = format!("feeds: [{{url: 'http://127.0.0.1:8000/'}}], entries: [{{cidr: {LISTED_BY_HAND}}}]");
    server.apply("XdpAddressSet", "bogons", &set);
    let rule = "{name: bogons, action: Drop, match: {sources: {sets: [bogons]}}}";
    server.apply("XdpFilter", "edge", &format!("interfaces: {{names: [eth0]}}, rules: [{rule}]"));
    server.machine.start();

    for client in STRANGERS.into_iter().chain([LISTED_BY_HAND]) {
        server.wait_for_ports(client, &[]);
        server.wait_for_output(&format!("why {client}"), "rule bogons");
    }
    for client in [NEIGHBOUR, GATEWAY, ADMINISTRATOR] {
        server
            .machine
            .until(&format!("{client} reaches port 443"), |_| server.open_ports(client).contains(&443));
        let why = server.machine.run(&format!("why {client}")).out;
        assert!(!why.contains("rule bogons"), "{why}");
    }
    server.machine.run(&format!("block {GATEWAY}")).fails(1, &["the gateway 2001:db8:1::1 of node alone"]);

    for (client, is_dropped) in [(STRANGERS[0], true), (ADMINISTRATOR, false)] {
        let mut explain = server.machine.inside("kubectl-sluice");
        explain.args(["explain", "--fetch", "-f"]).arg(server.machine.policies());
        explain.arg(format!("ip src={client} / udp dport=443"));
        let explained = CliOutput::of(&mut explain).succeeds();
        assert_eq!(explained.contains("Drop: rule bogons"), is_dropped, "{explained}");
    }
}
