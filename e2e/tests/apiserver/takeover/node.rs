//! A node in a namespace of its own, with a real agent and a probe of its ports.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use nix::sys::signal::Signal;
use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::process::{Process, program};

use super::probe::{self, Observations};
use super::world::OPERATOR;
use crate::apiserver::AUDIENCE;
use crate::apiserver::server::Server;

pub struct Node {
    pub name: String,
    pub agent: Option<Process>,
    observations: Arc<Mutex<Observations>>,
    pub netns: Netns,
    directory: PathBuf,
}

impl Node {
    /// `letter` selects one of the server's Nodes, and `subnet` the link to it.
    pub fn create(server: &Server, letter: char, subnet: u8, ports: Vec<u16>) -> Node {
        let name = format!("node-{letter}");
        let netns = Netns::create(&format!("slto{}-{letter}", std::process::id())).unwrap();
        let address = Ipv4Addr::new(10, 81, subnet, 2);
        let gateway = Ipv4Addr::new(10, 81, subnet, 1);
        let far = End { netns: &netns, interface: "eth0", addresses: &[&format!("{address}/24")] };
        let near = End {
            netns: &Netns::current().unwrap(),
            interface: &name,
            addresses: &[&format!("{gateway}/24")],
        };
        connect(near, far).unwrap();
        netns.ip(&["route", "add", "default", "via", &gateway.to_string()]).unwrap();

        let directory = server.directory.path().to_owned();
        let token = server.token_of_pod(&format!("agent-{letter}"), &[AUDIENCE]);
        std::fs::write(directory.join(format!("{name}.token")), token).unwrap();
        let observations = probe::start(&netns, address, ports);
        Node { name, agent: None, observations, netns, directory }
    }

    pub fn seen(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap()
    }

    pub fn start_agent(&mut self) {
        let mut command = self.netns.command(program("sluice-agent").unwrap());
        command.args([
            "--node",
            &self.name,
            "--operator",
            &OPERATOR.to_string(),
            "--metrics",
            "127.0.0.1:9500",
        ]);
        command.arg("--ca").arg(self.directory.join("ca.crt"));
        command.arg("--token-file").arg(self.directory.join(format!("{}.token", self.name)));
        command.arg("--state").arg(self.directory.join(&self.name));
        command.arg("--bpffs").arg(self.pins());
        self.agent = Some(Process::start(&self.name, &self.directory, command).unwrap());
    }

    pub fn stop_agent(&mut self) {
        if let Some(agent) = self.agent.take() {
            agent.end(Signal::SIGTERM);
        }
    }

    /// Stops the agent, and removes its programs.
    pub fn power_off(&mut self) {
        self.stop_agent();
        self.seen().guarded.clear();
        // The probe's last guarded datagrams must have been dropped by then.
        std::thread::sleep(std::time::Duration::from_millis(200));
        std::fs::remove_dir_all(self.pins()).unwrap();
    }

    fn pins(&self) -> PathBuf {
        Path::new("/sys/fs/bpf").join(self.netns.name())
    }
}

impl Drop for Node {
    /// Removes the pins, because an agent leaves its programs attached.
    fn drop(&mut self) {
        drop(self.agent.take());
        _ = std::fs::remove_dir_all(self.pins());
    }
}
