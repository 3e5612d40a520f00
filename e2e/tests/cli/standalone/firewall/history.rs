//! Tests what a machine remembers of its bans, blocks and drops.

use crate::cli::metrics;
use sluice_e2e::packets::simple;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;

use super::{DUTCH, STRANGER, Server};
use crate::cli::standalone::PATIENCE;

impl Server {
    /// Waits for a line of the log that has all of these parts.
    fn wait_for_log(&self, parts: &[&str]) {
        let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
        self.machine
            .until(&format!("a log line with {parts:?}"), |machine| machine.log().lines().any(has_parts));
    }
}

#[test]
fn ended_bans_and_blocks_are_logged_and_outlast_a_restart() {
    let mut server = Server::new();
    let limit = "{packetsPerMinute: 1, burst: 1, per: Source, banFor: 3s}";
    let rules = format!(
        "[{{name: logins, action: RateLimit, rateLimit: {limit}, match: {{destinationPorts: [993]}}}}]"
    );
    server.apply("XdpFilter", "mail", &format!("interfaces: {{names: [eth0]}}, rules: {rules}"));
    server.machine.start();
    server.wait_for_ports(STRANGER, &[22, 443, 5432]);
    server.wait_for_log(&["source banned", STRANGER, "mail", "logins"]);
    server.machine.run(&format!("block {DUTCH} --reason scans")).succeeds();
    server.wait_for_log(&["address blocked", DUTCH, "scans"]);
    server.machine.run(&format!("unblock {DUTCH}")).succeeds();
    server.wait_for_log(&["block ended", DUTCH, "lifted"]);
    server.wait_for_log(&["ban ended", STRANGER, "expired"]);

    for has_restarted in [false, true] {
        if has_restarted {
            server.machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
            server.machine.start();
        }
        let why =
            server.wait_for_output(&format!("why {STRANGER}"), &format!("{STRANGER}/32 was banned from "));
        assert!(why.contains("exceeded the rate of XdpFilter/mail, rule logins, on alone"), "{why}");
        server.wait_for_output(&format!("why {DUTCH}"), " (lifted): scans");
    }
    let why = server.machine.run(&format!("why {DUTCH} -o json"));
    let history = &serde_json::from_str::<serde_json::Value>(&why.out).unwrap()["history"];
    assert_eq!([&history[0]["kind"], &history[0]["reason"]], ["Block", "scans"]);
}

#[test]
fn the_drop_log_names_every_client_beside_a_noisy_source() {
    let mut server = Server::new();
    server.allow("");
    server.machine.flags.push("--log-drops");
    server.machine.start();
    server.wait_for_ports(STRANGER, &[22, 443]);
    let own_mac = mac(&server.machine.machine, "eth0").unwrap();
    // Three seconds of noise at 200 packets per second. Each client sends one packet, in the second half.
    let sender = Sender::start(&server.machine.wire, "eth0", 200, 600, move |number, buffer| {
        let is_client = number >= 300 && number % 15 == 0;
        let source = if is_client { [203, 0, 113, (number / 15) as u8] } else { [198, 51, 100, 9] };
        let frame = simple::udp([2, 0, 0, 0, 0, 9], own_mac, source, [10, 81, 0, 2], 4000, 5432);
        buffer[..frame.len()].copy_from_slice(&frame);
        frame.len()
    });
    sender.finish().unwrap();
    for host in 20..40 {
        server.wait_for_log(&["packet dropped", &format!("203.0.113.{host}"), "5432", "allow", "_default"]);
    }
    assert!(server.machine.log().matches("198.51.100.9").count() <= 10, "{}", server.machine.log());
}

#[test]
fn the_agent_serves_its_metrics_beside_the_operators() {
    let mut server = Server::new();
    server.allow("");
    server.machine.flags.extend(["--agent-metrics", "127.0.0.1:9464"]);
    server.machine.start();
    server.wait_for_ports(STRANGER, &[22, 443]);
    for (port, prefix) in [(9464, "sluice_agent_"), (9090, "sluice_nodes")] {
        let text = metrics::scrape(&server.machine.machine, port).unwrap();
        assert!(text.contains(prefix), "{text}");
    }
}
