//! Test fixture of two network namespaces joined by veth pairs. Dropping it deletes them.

use std::assert_matches;
use std::net::TcpListener;
use std::time::Duration;

use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::{process, skips_privileged};

/// The timeout of every wait. Only a failing test reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The subnet through which the agent reaches the operator.
pub const CONTROL: &str = "10.93.0";
pub const WAN: &str = "10.94.0";

/// `edge` has eth0 (10.93.0.2) and wan (10.94.0.2). `hub` has their peers, whose addresses end in .1.
pub struct Network {
    pub edge: Netns,
    pub hub: Netns,
}

impl Network {
    /// Returns `None` if privileged tests are skipped.
    pub fn new(name: &str) -> Option<Network> {
        if skips_privileged() {
            return None;
        }
        let create = |end| {
            Netns::create(&format!("ag-{name}-{}-{end}", std::process::id())).expect("create the namespace")
        };
        let network = Network { edge: create("e"), hub: create("h") };
        network.plug("eth0", CONTROL);
        network.plug("wan", WAN);
        Some(network)
    }

    /// Creates a veth pair, also after [`Network::unplug`]. The prefix is the first three bytes of a /24.
    pub fn plug(&self, interface: &str, prefix: &str) {
        let (hub, edge) = (format!("{prefix}.1/24"), format!("{prefix}.2/24"));
        connect(
            End { netns: &self.edge, interface, addresses: &[&edge] },
            End { netns: &self.hub, interface, addresses: &[&hub] },
        )
        .expect("create the veth pair");
    }

    /// Turns GRO on at the hub's ends. Without it, a veth discards the frames that a load balancer on its peer transmits.
    pub fn accept_xdp_frames(&self) {
        for interface in ["eth0", "wan"] {
            self.hub.run("ethtool", &["-K", interface, "gro", "on"]).expect("enable GRO");
        }
    }

    pub fn unplug(&self, interface: &str) {
        self.edge.ip(&["link", "del", interface]).expect("the interface exists");
    }

    /// Returns whether duplicate address detection has ended on every interface of the edge that is up.
    pub fn has_link_local_addresses(&self) -> bool {
        let show = |arguments: &[&str]| {
            self.edge.ip(&[&["-6", "-oneline"], arguments].concat()).expect("ip succeeds")
        };
        let (links, addresses) = (show(&["link", "show", "up"]), show(&["address", "show", "scope", "link"]));
        // The loopback has none.
        links.lines().count() == addresses.lines().count() + 1 && !addresses.contains("tentative")
    }

    /// The id of the XDP program that an interface of the edge runs.
    pub fn xdp_on(&self, interface: &str) -> Option<u32> {
        let text = self.edge.ip(&["-json", "-details", "link", "show", "dev", interface]).ok()?;
        let links: serde_json::Value = serde_json::from_str(&text).ok()?;
        u32::try_from(links[0]["xdp"]["prog"]["id"].as_u64()?).ok()
    }

    /// Like [`Network::xdp_on`], but follows a root program to the program that it calls.
    pub fn running_on(&self, interface: &str) -> Option<u32> {
        self.xdp_on(interface).map(sluice_testkit::xdp::running_program)
    }

    /// Returns the response body from an HTTP server on the edge's loopback.
    pub fn get(&self, port: u16, path: &str) -> String {
        let url = format!("http://127.0.0.1:{port}{path}");
        self.edge.run("curl", &["-sS", &url]).expect("the server answers")
    }

    /// Whether the edge answers an echo request from the hub.
    pub fn control_answers_ping(&self) -> bool {
        self.answers_ping(CONTROL)
    }

    pub fn answers_ping(&self, prefix: &str) -> bool {
        let address = format!("{prefix}.2");
        let ping = self.hub.command("ping").args(["-c1", "-W1", &address]).output().expect("ping runs");
        // ping exits with 0 after a reply and with 1 without one. Any other status means that ping itself failed.
        assert_matches!(ping.status.code(), Some(0 | 1), "ping: {}", String::from_utf8_lossy(&ping.stderr));
        ping.status.success()
    }

    pub fn wait_for_control_ping(&self, expected: bool) {
        eventually(if expected { "pings to pass" } else { "pings to be dropped" }, || {
            self.control_answers_ping() == expected
        });
    }

    /// Runs the future in the hub's namespace, on a new thread with a new runtime.
    pub fn in_hub<T: Send>(&self, work: impl Future<Output = T> + Send) -> T {
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
        self.hub.inside(|| Ok(runtime()?.block_on(work))).expect("start a runtime in the hub")
    }

    pub fn listen_in_edge(&self, port: u16) -> TcpListener {
        self.edge.inside(|| Ok(TcpListener::bind(("0.0.0.0", port))?)).expect("bind the port")
    }
}

#[track_caller]
pub fn eventually(description: &str, condition: impl FnMut() -> bool) {
    process::assert_eventually(description, TIMEOUT, condition);
}

pub fn run(program: &str, arguments: &[&str]) {
    process::run(program, arguments).expect("the command succeeds");
}
