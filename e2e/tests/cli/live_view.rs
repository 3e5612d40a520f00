//! Tests `kubectl sluice top` and `kubectl sluice ui` against a fleet that drops real packets.

mod all_traffic;
mod attacks;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::Value;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::build::{Ipv4, udp_carrying};
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;
use sluice_testkit::process::{Process, eventually, program};
use tempfile::TempDir;

use super::fleet::{Cli, PATIENCE};
use super::run::{CliOutput, without_cli_env};

const EDGE: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules: [{name: flood, action: Drop, match: {protocols: [UDP], destinationPorts: [\"53\"]}}]
";
const SOURCE: &str = "198.51.100.7";
const PACKETS_PER_SECOND: u64 = 500;
/// Markup in the name of a NIC, in the name of a broken policy file, and in the DNS question of each dropped packet.
const NIC: &str = "<b>nic";
const FILE: &str = "<img src=x onerror=alert(1)>\u{1b}[2J.yaml";
const QUESTION: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x08<script>\x02uk\0\0\x01\0\x01";

struct Scene {
    _flood: Sender,
    fleet: Fleet,
    directory: TempDir,
}

impl Scene {
    fn start(prefix: &str) -> Scene {
        let directory = tempfile::tempdir().unwrap();
        let mut fleet = Fleet::build(Options::unique(prefix, 1, directory.path())).unwrap();
        fleet.edges[0].netns.ip(&["link", "add", NIC, "type", "veth", "peer", "name", "peer"]).unwrap();
        // An agent assumes that a veth without an address belongs to a pod, and does not report it.
        fleet.edges[0].netns.ip(&["address", "add", "192.0.2.1/24", "dev", NIC]).unwrap();
        fleet.write_policy("edge.yaml", EDGE).unwrap();
        fleet.start().unwrap();
        fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        fleet.write_policy(FILE, "kind: [").unwrap();

        let datagram = udp_carrying(4000, 53, QUESTION);
        let mut frame = Ipv4 { source: SOURCE.parse().unwrap(), ..Ipv4::default() }.frame(17, &datagram);
        frame[..6].copy_from_slice(&mac(&fleet.edges[0].netns, "eth0").unwrap());
        let at_most = PACKETS_PER_SECOND * 120;
        let flood = Sender::start(&fleet.hub, "to-edge-1", PACKETS_PER_SECOND, at_most, move |_, buffer| {
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        });
        Scene { _flood: flood, fleet, directory }
    }

    fn spawn(&self, name: &str, command: Command) -> Process {
        Process::start(name, self.directory.path(), command).unwrap()
    }

    fn ui(&self) -> Ui {
        let mut command = Cli(&self.fleet).command("ui --interval 1s --data");
        command.arg(self.fleet.data());
        let process = self.spawn("ui", command);
        let log = wait_for_output(&process, "Ctrl-C");
        let url = log.lines().next().unwrap().to_owned();
        let (address, token) = url.strip_prefix("http://").unwrap().split_once("/#token=").unwrap();
        Ui { address: address.to_owned(), token: token.to_owned(), url, process }
    }

    /// Returns the whole HTTP response.
    fn request(&self, ui: &Ui, method_and_path: &str, host: &str, token: &str) -> String {
        let request = format!(
            "{method_and_path} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\r\n"
        );
        let address = ui.address.clone();
        let exchange = self.fleet.hub.spawn(move || {
            let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            stream.read_to_string(&mut response).unwrap();
            response
        });
        exchange.join().unwrap()
    }

    fn wait_for_view(&self, ui: &Ui, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let mut view = Value::Null;
        let found = eventually(PATIENCE, || {
            std::thread::sleep(PATIENCE / 200);
            let response = self.request(ui, "GET /api/view", &ui.address, &ui.token);
            view = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1)?;
            Ok(is_wanted(&view).then_some(()))
        });
        found.unwrap_or_else(|error| panic!("{error}: {view:#}"));
        view
    }

    /// Returns the document after Chromium has run the page's scripts.
    fn browse(&self, url: &str) -> String {
        let mut chromium = self.fleet.hub.command("timeout");
        chromium.args(["60", "chromium", "--headless", "--no-sandbox", "--disable-gpu"]);
        chromium.args([
            "--disable-background-networking",
            "--virtual-time-budget=3000",
            "--enable-logging=stderr",
        ]);
        chromium.arg(format!("--user-data-dir={}", self.directory.path().join("chromium").display()));
        let said = CliOutput::of(chromium.args(["--dump-dom", url]));
        let console: Vec<_> = said.err.lines().filter(|line| line.contains(":CONSOLE")).collect();
        assert!(console.is_empty(), "script errors or policy violations: {console:#?}");
        said.succeeds()
    }
}

struct Ui {
    process: Process,
    url: String,
    address: String,
    token: String,
}

fn wait_for_output(process: &Process, text: &str) -> String {
    let log = eventually(PATIENCE, || Ok(Some(process.log()).filter(|log| log.contains(text))));
    log.unwrap_or_else(|error| panic!("{text:?}: {error}: {}", process.log()))
}

/// The margin allows for a sender that shares its CPU with other tests.
fn shows_the_flood(view: &Value) -> bool {
    let expected = PACKETS_PER_SECOND as f64;
    let is_near = |rate: &Value| rate.as_f64().is_some_and(|rate| (rate - expected).abs() < expected * 0.2);
    let rates = [
        &view["traffic"]["receivedPps"],
        &view["traffic"]["droppedPps"],
        &view["rules"][0]["pps"],
        &view["sources"]["addresses"][0]["estimatedPps"],
        &view["nodes"][0]["traffic"]["droppedPps"],
    ];
    view["operator"]["error"].is_null() && rates.into_iter().all(is_near)
}

fn assert_contains(text: &str, expected: &[&str]) {
    expected.iter().for_each(|part| assert!(text.contains(part), "{part:?} is not in\n{text}"));
}

#[test]
fn top_follows_keys_and_restores_the_terminal() {
    let scene = Scene::start("sllt");
    let log = scene.directory.path().join("terminal");
    let top = format!(
        "{} top --interval 1s --data {}",
        program("kubectl-sluice").unwrap().display(),
        scene.fleet.data().display()
    );
    // `script` provides the pseudo-terminal. The shell compares its settings before and after.
    let shell = format!("stty cols 120 rows 30; before=$(stty -g); {top} && test $before = $(stty -g)");
    let mut script = without_cli_env(scene.fleet.hub.command("timeout"));
    script
        .args(["60", "script", "--quiet", "--return", "--command", &shell, "/dev/null"])
        .env("TERM", "xterm");
    let output = std::fs::File::create(&log).unwrap();
    let mut script = script.stdin(std::process::Stdio::piped()).stdout(output).spawn().unwrap();
    let mut keyboard = script.stdin.take().unwrap();
    let screen = || String::from_utf8_lossy(&std::fs::read(&log).unwrap()).into_owned();
    for (shown, key) in [(SOURCE, "7"), (NIC, "p"), ("PAUSED", "q")] {
        let found = eventually(PATIENCE, || Ok(screen().contains(shown).then_some(())));
        keyboard.write_all(if found.is_ok() { key } else { "q" }.as_bytes()).unwrap();
        assert!(found.is_ok(), "{shown} is not in {:?}", screen());
    }
    assert!(script.wait().unwrap().success(), "{:?}", screen());
    assert!(
        screen().ends_with("\u{1b}[?25h\u{1b}[?1049l") && !screen().contains("\u{1b}[2J"),
        "{:?}",
        screen()
    );
}

mod slow {
    use super::*;

    #[test]
    fn the_live_view_shows_a_flood_and_survives_an_operator_restart() {
        let mut scene = Scene::start("sllv");
        let mut ui = scene.ui();
        let view = Cli(&scene.fleet).until("top -o json", shows_the_flood);
        assert_eq!(view["rules"][0]["rule"], "flood");
        assert_eq!(view["sources"]["addresses"][0]["source"], SOURCE);
        let report = Cli(&scene.fleet).run("top --interval 1s").succeeds();
        assert_contains(
            &report,
            &["no active attack", "1/1 nodes connected", "flood", "eth0", "\\u{1b}[2J.yaml"],
        );
        assert!(!report.contains('\u{1b}'), "{report:?}");
        Cli(&scene.fleet).run("top --interval 10ms").fails(2, &["write 2s"]);

        assert!(ui.address.starts_with("127.0.0.1:") && ui.token.len() == 32, "{}", ui.url);
        for (request, host, token, status) in [
            ("GET /", "localhost:1", "", "200"),
            ("GET /api/view", "localhost", "", "401"),
            ("GET /api/view", "localhost", &ui.token[..31], "401"),
            ("GET /api/view", "rebound.example", &ui.token[..], "403"),
            ("GET /", "rebound.example", "", "403"),
            ("POST /api/view", "localhost", &ui.token[..], "405"),
        ] {
            let response = scene.request(&ui, request, host, token);
            assert_contains(
                &response,
                &[&format!("HTTP/1.1 {status} "), "content-security-policy: default-src 'none'"],
            );
            assert!(!response.contains("edge-1") && !response.contains(&ui.token), "{response}");
        }

        scene.wait_for_view(&ui, shows_the_flood);
        scene.fleet.operator.take().unwrap().kill().unwrap();
        let stale = scene.wait_for_view(&ui, |view| view["operator"]["error"].is_string());
        assert_eq!(stale["nodes"][0]["name"], "edge-1");
        Cli(&scene.fleet).run("top").fails(1, &["no operator at"]);
        scene.fleet.start_operator().unwrap();
        scene.wait_for_view(&ui, shows_the_flood);
        ui.process.signal(Signal::SIGINT).unwrap();
        assert!(ui.process.wait(PATIENCE).unwrap().success());
    }

    #[test]
    fn chromium_shows_names_and_packet_contents_as_text() {
        let scene = Scene::start("sllb");
        let ui = scene.ui();
        scene.wait_for_view(&ui, |view| shows_the_flood(view) && view["problems"][0].is_string());
        let page = scene.browse(&ui.url);
        assert_contains(&page, &["Live ·", "class=\"line\"", ">flood<", SOURCE, ">edge-1<"]);
        assert_contains(
            &page,
            &["&lt;b&gt;nic", "&lt;img src=x onerror=alert(1)&gt;", "\\060script\\062.uk"],
        );
        assert!(!page.contains("<img src=\"x\""), "{page}");

        let page = scene.browse(&format!("http://{}/", ui.address));
        assert!(page.contains("The token is missing or wrong.") && !page.contains("edge-1"), "{page}");
    }

    #[test]
    fn the_page_can_be_used_with_clicks_and_keys_while_it_refreshes() {
        let scene = Scene::start("sllc");
        let ui = scene.ui();
        scene.wait_for_view(&ui, shows_the_flood);
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/live_view/use_page.sh");
        CliOutput::of(scene.fleet.hub.command(script).arg(&ui.url)).succeeds();
    }
}
