//! Test fixture that runs a complete operator in directory mode.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use sluice_operator::args::{RunArgs, Source, TRACED_NODES};
use sluice_operator::run;
use sluice_pki::KeyAndCertificate;
use sluice_proto::v1::Capabilities;
use sluice_testkit::ports::unused_address;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::admin_client::Port;
use super::agent::Agent;

pub const PATIENCE: Duration = Duration::from_secs(20);

pub struct Operator {
    pub place: TempDir,
    pub address: SocketAddr,
    pki: PathBuf,
    stop: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Operator {
    pub fn start() -> Operator {
        let place = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(place.path().join("policies")).expect("made");
        // Whoever comes first makes the authority.
        let data = place.path().join("data");
        std::fs::create_dir(&data).expect("made");
        sluice_operator::token("first", &data).expect("a token");
        Operator::over(place, unused_address())
    }

    fn over(place: TempDir, address: SocketAddr) -> Operator {
        let args = RunArgs {
            source: Source::Directory(place.path().join("policies")),
            data: place.path().join("data"),
            listen: address,
            metrics: SocketAddr::from(([127, 0, 0, 1], 0)),
            metrics_sources: Vec::new(),
            ca_dir: None,
            names: Vec::new(),
            replicas: Vec::new(),
            replica: None,
            operator_addresses: None,
            pod_ip: None,
            fleet: None,
            readiness_taint: false,
            readiness_taint_key: None,
            state: Default::default(),
            services: Default::default(),
            agents_on: None,
            namespace: String::new(),
            traced_nodes: TRACED_NODES,
            reach: Default::default(),
        };
        let stop = CancellationToken::new();
        let task = tokio::spawn(run(args, stop.clone()));
        let pki = place.path().join("data/pki");
        Operator { place, address, pki, stop, task }
    }

    pub fn agent(&self, node: &str, capabilities: Capabilities) -> Agent {
        Agent::start(node, self.address.to_string(), &self.place.path().join("data"), capabilities)
    }

    pub fn agent_of_release(&self, node: &str, version: &str) -> Agent {
        let data = self.place.path().join("data");
        Agent::with_config(node, self.address.to_string(), &data, |config| {
            config.version = version.to_owned()
        })
    }

    pub fn port(&self) -> Port<'_> {
        Port { address: self.address.to_string(), pki: &self.pki }
    }

    /// Beside the last that the node's agent was given.
    pub fn new_token(&self, node: &str) {
        let file = self.place.path().join(format!("data/{node}.token"));
        std::fs::write(file, self.token(node)).expect("written");
    }

    /// With which a node joins.
    pub fn token(&self, node: &str) -> String {
        sluice_operator::token(node, &self.place.path().join("data")).expect("a token")
    }

    pub fn save(&self, name: &str, text: &str) {
        std::fs::write(self.place.path().join("policies").join(name), text).expect("written");
    }

    /// Status, reason and message of an object's Ready once they have this.
    pub async fn ready(&self, object: &str, part: &str) -> String {
        let until = Instant::now() + PATIENCE;
        loop {
            let readiness = self.says(object);
            if readiness.contains(part) {
                return readiness;
            }
            assert!(Instant::now() < until, "after {PATIENCE:?}: {readiness}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Status, reason and message of an object's Ready, or nothing yet.
    pub fn says(&self, object: &str) -> String {
        ready(&self.place.path().join(format!("data/status/{object}.yaml")))
    }

    pub fn remove(&self, name: &str) {
        std::fs::remove_file(self.place.path().join("policies").join(name)).expect("removed");
    }

    /// Whom it and its agents believe, and what it certifies with.
    pub fn authority(&self) -> KeyAndCertificate {
        let read = |name: &str| std::fs::read_to_string(self.pki.join(name)).expect("a file");
        KeyAndCertificate { certificate: read("ca.crt"), key: read("ca.key") }
    }

    /// The next has another authority.
    pub async fn restart_with(self, authority: &KeyAndCertificate) -> Operator {
        let KeyAndCertificate { certificate, key } = authority;
        for (name, text) in [("ca.crt", certificate), ("ca.key", key)] {
            std::fs::write(self.pki.join(name), text).expect("written");
        }
        self.restart().await
    }

    /// The next goes on where it was.
    pub async fn restart(self) -> Operator {
        let (place, address) = self.ended().await;
        Operator::over(place, address)
    }

    /// The next has what stands beside the store: the authority, and statuses.
    pub async fn restart_without_store(self) -> Operator {
        self.restart_without(&["raft"]).await
    }

    /// Of all that it keeps the next lacks this.
    pub async fn restart_without(self, lost: &[&str]) -> Operator {
        let (place, address) = self.ended().await;
        let data = place.path().join("data");
        lost.iter().for_each(|name| std::fs::remove_dir_all(data.join(name)).expect("removed"));
        Operator::over(place, address)
    }

    /// Restarts the operator, and calls `change` with its directory in between.
    pub async fn restart_after(self, change: impl AsyncFnOnce(&Path)) -> Operator {
        let (place, address) = self.ended().await;
        change(place.path()).await;
        Operator::over(place, address)
    }

    pub async fn end(self) {
        self.ended().await;
    }

    /// What it leaves.
    async fn ended(self) -> (TempDir, SocketAddr) {
        self.stop.cancel();
        self.task.await.expect("no panic").expect("a clean end");
        (self.place, self.address)
    }
}

/// Of all nodes; another port is another version.
pub fn filter(port: u16) -> String {
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: edge}}\nspec:\n  \
         interfaces: {{names: [eth0]}}\n  \
         rules: [{{name: bad, action: Drop, match: {{protocols: [UDP], destinationPorts: [\"{port}\"]}}}}]\n"
    )
}

fn ready(file: &Path) -> String {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let object: Value = serde_saphyr::from_str(&text).unwrap_or_default();
    let conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let ready = conditions.into_iter().find(|condition| condition["type"] == "Ready").unwrap_or_default();
    ["status", "reason", "message"]
        .map(|field| ready[field].as_str().unwrap_or_default().to_owned())
        .join(" ")
}
