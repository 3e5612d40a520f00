//! Runs a routing daemon in the router's namespace, with a temporary working directory.

use std::process::{Child, Command};

use tempfile::TempDir;

use crate::network::Network;

pub struct Daemon {
    process: Child,
    network: Network,
    pub directory: TempDir,
}

impl Daemon {
    /// Writes `config` to the file of that name.
    pub fn start(network: Network, command: &str, config: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("config"), config).unwrap();
        let mut daemon = Command::new("setpriv");
        daemon.args(["--pdeathsig", "KILL"]).args(command.split(' ')).current_dir(&directory);
        Self { process: network.on_router(|| daemon.spawn()).unwrap(), network, directory }
    }

    /// Runs the daemon's client, and returns its output.
    pub fn ask(&self, client: &str, arguments: &str) -> String {
        let mut client = Command::new(client);
        client.args(arguments.split(' ')).current_dir(&self.directory);
        let output = self.network.on_router(|| client.output()).expect("./setup.sh test installs the client");
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
