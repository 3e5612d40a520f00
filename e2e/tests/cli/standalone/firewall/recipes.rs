//! Applies the recipes of the guides together, as they are printed, and probes them with real connections.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;

use super::{DUTCH, PORTS, STRANGER, Server};
use crate::doc_steps::recipe;

/// The other files of these guides show mistakes, tests or other versions of the same objects.
const RECIPES: [(&str, &str); 5] = [
    (
        "writing-filters",
        "edge.yaml ports.yaml flags.yaml fragments.yaml malformed.yaml allow.yaml audit.yaml base.yaml",
    ),
    ("address-sets", "scanners.yaml lists/botnet.txt lists.yaml"),
    ("address-sets", "geo.yaml lists/networks.csv names.yaml"),
    ("firewall", "crowdsec.yaml"),
    ("patterns", "dns.yaml zone.yaml syn.yaml ntp.yaml"),
];
const IN_CROWDSEC: &str = "198.19.0.8";
const BLOCKED: &str = "198.19.0.9";

fn save_recipes(directory: &Path) {
    for (guide, names) in RECIPES {
        for name in names.split(' ') {
            assert!(!directory.join(name).exists(), "two recipes are named {name}");
            recipe(guide, name).write_in(directory);
        }
    }
}

/// Answers like CrowdSec's local API. Returns the address that it bans, which the test can change.
fn serve_crowdsec_api(server: &Server) -> Arc<Mutex<Option<&'static str>>> {
    let key = server.machine.directory.path().join("key");
    std::fs::write(&key, "secret\n").unwrap();
    let fleet =
        recipe("firewall", "fleet.yaml").text.replace("/etc/sluice/crowdsec.key", key.to_str().unwrap());
    server.write("fleet.yaml", &fleet);
    let api = server.machine.machine.inside(|| Ok(TcpListener::bind("127.0.0.1:8080")?)).unwrap();
    let banned = Arc::new(Mutex::new(Some(IN_CROWDSEC)));
    let shared = banned.clone();
    std::thread::spawn(move || {
        for mut stream in api.incoming().take(100).flatten() {
            _ = stream.read(&mut [0; 4096]);
            let decisions = shared
                .lock()
                .unwrap()
                .map(|address| [json!({"scope": "Ip", "type": "ban", "value": address})]);
            _ = write!(stream, "HTTP/1.1 200 OK\r\n\r\n{}", json!(decisions));
        }
    });
    banned
}

#[test]
fn the_last_ban_of_crowdsec_ends() {
    let mut server = Server::new();
    recipe("firewall", "crowdsec.yaml").write_in(&server.machine.policies());
    let banned = serve_crowdsec_api(&server);
    server.machine.start();
    server.wait_for_ports(IN_CROWDSEC, &[]);
    *banned.lock().unwrap() = None;
    server.wait_for_ports(IN_CROWDSEC, &PORTS);
}

#[test]
fn the_recipes_of_the_guides_work_together() {
    let mut server = Server::new();
    save_recipes(&server.machine.policies());
    serve_crowdsec_api(&server);
    server.machine.start();
    server.wait_for_ports(IN_CROWDSEC, &[]);
    server.machine.run(&format!("block {BLOCKED}")).succeeds();
    let (partner, monitoring, office) = ("198.51.100.7", "10.9.0.1", "203.0.113.9");
    let banned = [
        DUTCH,
        "2001:db8:18::7",
        "198.18.4.7",
        "198.51.100.9",
        "2001:db8:bad::7",
        "203.0.113.7",
        "10.8.0.1",
        BLOCKED,
    ];
    for (clients, ports, summary) in [
        (
            &[STRANGER, "2001:db8:19::7", partner, monitoring][..],
            &[22, 443][..],
            "TCP 22,80,443; UDP 80,443\n",
        ),
        (&banned, &[], "none\n"),
        (&[office], &PORTS, "TCP 22,53-80,179-7999,8101-65535; UDP 1-7999,8101-65535\n"),
    ] {
        for client in clients {
            server.wait_for_ports(client, ports);
            server.wait_for_output(&format!("why {client}"), &format!("on eth0 of alone: {summary}"));
        }
    }

    let abroad = server.machine.wire.inside(|| Ok(TcpListener::bind((DUTCH, 443))?)).unwrap();
    let connect = || Ok(TcpStream::connect_timeout(&abroad.local_addr()?, Duration::from_secs(5))?);
    server.machine.machine.inside(connect).expect("the server's own connections to the country work");

    let status = server.machine.run("status").succeeds();
    for problem in ["False", "error:", "ShadowedByFilter", "FamilyOpen", "InterfaceOpen"] {
        assert!(!status.contains(problem), "{status}");
    }
    println!("{}", server.wait_for_output("nodes alone", "set geo"));
}
