//! Tests an address that a provider moves by API, with the example receiver and a mock of that API. Node 3 is the backend.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_testkit::bridge;
use sluice_testkit::process::Process;

use super::echo::Server;
use super::fixture::PATIENCE;
use super::lan::{Lan, backends, sh, v4};

const RECEIVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/hetzner-receiver.py");
const MOCK_API: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/balancer/provider/mock_api.py");
const VIP: &str = "203.0.113.10";
const BACKEND: usize = 3;

struct Site {
    api: Process,
    _receiver: Process,
    _server: Server,
    lan: Lan,
}

impl Site {
    /// The API starts in this `mode`.
    fn start(prefix: &str, mode: &str) -> Site {
        let lan = Lan::open(prefix, &["edge", "edge", "web"]);
        let directory = &lan.fleet.options.directory;
        std::fs::write(directory.join(mode), "").unwrap();
        let start = |name: &str, script: &str| {
            let mut command = lan.fleet.hub.command("python3");
            command.arg(script).current_dir(directory).env("no_proxy", "127.0.0.1");
            command.env("HCLOUD_TOKEN", "secret").env("HCLOUD_ENDPOINT", "http://127.0.0.1:8081/v1");
            Process::start(name, directory, command).unwrap()
        };
        let api = start("api", MOCK_API);
        let receiver = start("receiver", RECEIVER);
        let server = lan.serve(BACKEND, "::", 80);

        let fleet = "addressWebhooks: [{name: hetzner, url: 'http://127.0.0.1:9480/'}]";
        lan.fleet.write_policy("fleet.yaml", fleet).unwrap();
        let spec = json!({"addresses": [VIP], "webhook": "hetzner"});
        let pool = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpAddressPool", "metadata": {"name": "rented"}, "spec": spec});
        lan.fleet.write_policy("pool.yaml", &pool.to_string()).unwrap();
        lan.write("web", json!({"addresses": [VIP], "backends": backends([(v4(BACKEND), 1)])}));
        Site { api, _receiver: receiver, _server: server, lan }
    }

    fn end_mode(&self, mode: &str) {
        std::fs::remove_file(self.lan.fleet.options.directory.join(mode)).unwrap();
    }

    /// Returns the nodes to which the API has moved the address, in order.
    fn moves(&self) -> Vec<usize> {
        let log = self.api.log();
        log.lines().filter_map(|line| line.strip_prefix("moved to edge-")?.parse().ok()).collect()
    }

    fn wait_for_message(&self, text: &str) {
        self.lan.wait_until(text, || {
            self.lan.ready("web")["message"].as_str().is_some_and(|message| message.contains(text))
        });
        assert_eq!(self.lan.ready("web")["status"], "False");
    }

    /// Returns the node that the status names. The address must work as soon as it is Ready.
    fn wait_until_ready(&self) -> usize {
        self.lan.wait_until("Ready", || self.lan.ready("web")["status"] == "True");
        assert_eq!(self.lan.ask(VIP, 80, 1001).unwrap(), BACKEND);
        let status = self.lan.status("web");
        status["announcements"][0]["node"].as_str().unwrap().trim_start_matches("edge-").parse().unwrap()
    }

    fn serve_for(&self, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            assert_eq!(self.lan.ask(VIP, 80, 1001).unwrap(), BACKEND);
            sleep(Duration::from_millis(100));
        }
    }

    /// Calls the receiver as an old leader would, and returns its status line.
    fn call_with_old_epoch(&self, node: usize) -> String {
        let body =
            json!({"address": VIP, "node": format!("edge-{node}"), "providerID": null, "epoch": [0, 0, 1]})
                .to_string();
        let mut stream = self.lan.fleet.hub.inside(|| Ok(TcpStream::connect("127.0.0.1:9480")?)).unwrap();
        write!(stream, "POST / HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.lines().next().unwrap().to_owned()
    }
}

#[test]
fn an_address_is_ready_only_once_its_webhook_has_moved_it() {
    let site = Site::start("slwh", "failing");
    site.wait_for_message("the server returned 502 Bad Gateway: \"Hetzner's API has failed");
    site.end_mode("failing");
    let node = site.wait_until_ready();
    assert!(site.call_with_old_epoch(3 - node).contains(" 409 "));
    assert_eq!(site.moves(), [node]);
}

mod slow {
    use super::*;

    #[test]
    fn an_address_stays_on_its_node_until_that_fails() {
        let mut site = Site::start("slwm", "slow");
        site.wait_for_message("waiting for the pool's webhook");
        sleep(Duration::from_secs(5));
        site.end_mode("slow");
        let first = site.wait_until_ready();
        let second = 3 - first;

        site.lan.fleet.edges[first - 1].agent.take().unwrap().stop(PATIENCE).unwrap();
        site.serve_for(15);
        site.lan.fleet.start_agent(first - 1).unwrap();
        site.lan.fleet.operator.take().unwrap().stop(PATIENCE).unwrap();
        site.lan.fleet.start_operator().unwrap();
        site.serve_for(10);
        assert_eq!(site.moves(), [first], "neither an absent agent nor a new leader moves the address");

        let port = format!("to-edge-{first}");
        sh(&site.lan.fleet.hub, &format!("ip link set {port} nomaster"));
        let failed_at = Instant::now();
        sleep(Duration::from_secs(5));
        site.lan.wait_until("the address has moved", || site.moves().len() == 2);
        println!("moved after {:?}", failed_at.elapsed());
        bridge::plug_in(&site.lan.fleet.hub, "lan", &port, site.lan.node(first)).unwrap();
        site.serve_for(10);
        assert_eq!(site.wait_until_ready(), second);
        assert_eq!(site.moves(), [first, second]);

        let agent = site.lan.fleet.edges[second - 1].agent.as_ref().unwrap();
        agent.signal(nix::sys::signal::Signal::SIGUSR2).unwrap();
        site.serve_for(5);
        assert_eq!(site.moves(), [first, second, first], "a machine that shuts down gives the address up");
    }
}
