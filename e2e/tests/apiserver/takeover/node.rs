//! A node in a namespace of its own, with a real agent and a probe of its ports.

use std::fs::File;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use nix::sys::signal::Signal;
use sluice_testkit::disk::Disk;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{Process, assert_eventually, program, run, tail};

use super::network::Network;
use super::probe::{self, Observations};
use super::world::OPERATOR;
use crate::apiserver::AUDIENCE;
use crate::apiserver::server::Server;

const PATIENCE: Duration = Duration::from_secs(60);
/// A store of this length ends within its first pages.
const TRUNCATED_BYTES: u64 = 30_000;

pub struct Node {
    pub name: String,
    pub agent: Option<Process>,
    pub network: Network,
    /// Holds the agent's state.
    pub disk: Disk,
    observations: Arc<Mutex<Observations>>,
    pub netns: Netns,
    directory: PathBuf,
}

impl Node {
    /// `letter` selects one of the server's Nodes, and `subnet` the link to it.
    pub fn create(server: &Server, letter: char, subnet: u8, ports: Vec<u16>) -> Node {
        let name = format!("node-{letter}");
        let netns = Netns::create(&format!("slto{}-{letter}", std::process::id())).unwrap();
        let network = Network::create(&netns, &name, subnet);

        let directory = server.directory.path().to_owned();
        let token = server.token_of_pod(&format!("agent-{letter}"), &[AUDIENCE]);
        std::fs::write(directory.join(format!("{name}.token")), token).unwrap();
        let observations = probe::start(&netns, network.address(), ports);
        let disk = Disk::at(directory.join(&name)).unwrap();
        Node { name, agent: None, network, disk, observations, netns, directory }
    }

    pub fn seen(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap()
    }

    pub fn start_agent(&mut self) {
        self.spawn(self.agent_command());
    }

    fn spawn(&mut self, command: Command) {
        self.agent = Some(Process::start(&self.name, &self.directory, command).unwrap());
    }

    fn agent_command(&self) -> Command {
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
        command.arg("--state").arg(self.state());
        command.arg("--bpffs").arg(self.pins());
        command
    }

    pub fn stop_agent(&mut self) {
        if let Some(agent) = self.agent.take() {
            agent.end(Signal::SIGTERM);
        }
    }

    pub fn restart_agent(&mut self) {
        self.stop_agent();
        self.start_agent();
    }

    /// Stops the agent, and removes its programs. The network stays up.
    pub fn power_off(&mut self) {
        self.stop_agent();
        self.seen().guarded.clear();
        // The probe's last guarded datagrams must have been dropped by then.
        std::thread::sleep(Duration::from_millis(200));
        std::fs::remove_dir_all(self.pins()).unwrap();
    }

    /// Ends the agent, the network and the programs. The guarded ports must stay closed through the next boot.
    pub fn shut_down(&mut self, signal: Signal) {
        self.agent.take().unwrap().end(signal);
        self.network.take_down();
        std::fs::remove_dir_all(self.pins()).unwrap();
        assert_eventually("the programs to be detached", PATIENCE, || !self.network.has_xdp_program());
    }

    /// Starts the agent, and then the network once the agent has notified systemd.
    pub fn boot(&mut self) {
        let socket_path = self.directory.join(format!("{}.notify", self.name));
        let systemd = UnixDatagram::bind(&socket_path).unwrap();
        systemd.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut command = self.agent_command();
        command.env("NOTIFY_SOCKET", &socket_path);
        self.spawn(command);
        let notified = systemd.recv(&mut [0; 64]);
        assert!(notified.is_ok(), "the agent did not start:\n{}", self.log_tail());
        std::fs::remove_file(socket_path).unwrap();

        // The last observation is from before the shutdown.
        self.seen().closed.clear();
        self.network.bring_up();
    }

    /// Records that the next boot cannot load the node's newest plan. Its ports may then answer, but not while it is Ready.
    pub fn expect_lost_plan(&self) {
        let mut seen = self.seen();
        seen.lost = std::mem::take(&mut seen.guarded);
    }

    pub fn truncate_store(&self) {
        let store = File::options().write(true).open(self.state().join("agent.redb")).unwrap();
        store.set_len(TRUNCATED_BYTES).unwrap();
    }

    /// `option` is `ro` or `rw`.
    pub fn remount_disk(&self, option: &str) {
        run("mount", &["-o", &format!("remount,{option}"), self.state().to_str().unwrap()]).unwrap();
    }

    pub fn log_tail(&self) -> String {
        self.agent.as_ref().map_or_default(|agent| tail(&agent.log(), 15))
    }

    fn state(&self) -> PathBuf {
        self.directory.join(&self.name)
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
