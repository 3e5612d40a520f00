//! Starts the cluster of a history, runs its steps, and waits for it to converge.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_testkit::bird::Bird;
use sluice_testkit::delay_line::DelayLine;
use sluice_testkit::process::Process;
use tempfile::TempDir;

use super::super::{Lan, router};
use super::checks::{Fault, FaultKind, QUIET_END};
use super::history::{Event, History, Network, Node, Setup, Step};
use super::journal::{Journal, Wanted};
use super::manifests::{self, BACKUP, COMMITTED, EDITED, PORTS, Repository};
use super::observer::Observer;
use crate::cluster::lan_client::Client;
use crate::cluster::{NAMESPACE, install, upgrades};

/// The longest time for a command that waits for the API server, and for convergence.
const PATIENCE: f64 = 150.0;
const KINDS: &str =
    "xdpfilters,xdpaddresssets,xdpprotections,xdploadbalancers,xdpaddresspools,xdpbgppeers,services";
const CAPTURE: &str = "lan.pcap";
/// Agents run only on nodes with this label, so that a history can stop one.
pub const AGENT_LABEL: &str = "example.com/agent";

pub struct World {
    pub journal: Journal,
    pub repository: Mutex<Repository>,
    pub nodes: &'static [Node],
    pub has_cilium: bool,
    seed: u64,
    /// One lock for each thing that only one event may change at a time.
    locks: Mutex<BTreeMap<String, Arc<Mutex<()>>>>,
    observer: Option<Observer>,
    _router: Option<Bird>,
    pub delay_line: Option<DelayLine>,
    capture: Process,
    directory: TempDir,
    pub(super) lan: Lan,
}

impl World {
    pub fn start(history: &History) -> World {
        let Setup { nodes, delay, has_cilium } = history.setup;
        let mut releases = vec![Release::this().unwrap()];
        if let Some(programs) = std::env::var_os("SLUICE_CHAOS_PROGRAMS").filter(|path| !path.is_empty()) {
            releases[0].programs = programs.into();
        }
        releases[0].images = &["operator", "agent"];
        releases.extend(history.upgrades().then(|| upgrades::previous_release().unwrap()));
        let options: &[&str] = if has_cilium { &["--cni", "cilium", "--proxy-mode", "none"] } else { &[] };
        let cluster = Cluster::with_nodes("slx", &[options, nodes].concat(), &releases).unwrap();
        let (client, delay_line) = Client::join_lan_with_delay(&cluster, delay);
        let directory = tempfile::tempdir().unwrap();
        Client::enable_tunnels(&cluster, nodes);
        cluster.netns("cp").ip(&["route", "add", "blackhole", "100.64.0.0/10"]).unwrap();
        let mut world = World {
            journal: Journal::new(),
            repository: Mutex::new(Repository {
                network: history.network,
                node_count: nodes.len(),
                renames: [0; 8],
                edits: [0; 8],
            }),
            nodes,
            has_cilium,
            seed: history.seed,
            locks: Mutex::default(),
            observer: None,
            _router: (history.network == Network::Bgp).then(|| router::start(&client.0, nodes)),
            delay_line,
            capture: start_capture(&cluster, directory.path()),
            directory,
            lan: Lan { client, image: cluster.load_web_image().unwrap(), cluster },
        };
        world.install(history.upgrades());
        world.journal = Journal::new();
        world.journal.write().nodes = nodes;
        let operator_node = world.lan.operator_node();
        world.journal.write().operator_node =
            nodes.iter().copied().find(|node| *node == operator_node).unwrap();
        world.journal.note(format!("the operator runs on {operator_node}"));
        let is_open = |port| [PORTS[0], EDITED, BACKUP, COMMITTED].contains(&port);
        world.journal.intend(
            &PORTS.map(|port| (port, if is_open(port) { Wanted::Open } else { Wanted::Blocked })),
            || (),
        );
        world.observer = Some(Observer::start(&world.lan.cluster, &world.journal));
        world
    }

    fn install(&self, is_previous: bool) {
        install::prepare_nodes(&self.lan.cluster, self.nodes);
        self.kubectl(&format!("label nodes --all {AGENT_LABEL}=yes"));
        self.helm("install", &if is_previous { upgrades::previous_chart() } else { install::chart() });
        self.kubectl("create namespace lan");
        self.apply(&[manifests::deployment(self.lan.image)]);
        self.apply(&self.repository().all());
        self.kubectl("rollout status deployment/web --timeout=60s");
        let unready = self.wait_until_ready();
        assert!(
            unready.is_empty(),
            "the history cannot begin: {unready:?}\n{}",
            self.lan.cluster.log_tails()
        );
    }

    pub fn helm(&self, verb: &str, chart: &str) {
        let selector = format!("--set-json=agent.nodeSelector={}", json!({AGENT_LABEL: "yes"}));
        let values = "--set=image.pullPolicy=Never,operator.persistence.storageClass=-,services.default=true";
        let lists = format!("--set-json=addressSets.configMapNamespaces={}", json!([NAMESPACE]));
        let wait = ["--create-namespace", "--wait", "--timeout", install::PATIENT_HELM];
        let command = [verb, "sluice", chart, "--namespace", NAMESPACE, &selector, &lists, values];
        self.lan.cluster.helm(&[&command[..], &wait].concat()).unwrap();
    }

    pub fn repository(&self) -> Repository {
        self.repository.lock().unwrap().clone()
    }

    /// Runs the step once no other one changes the same thing.
    pub fn perform(&self, step: &Step) {
        let lock = self.locks.lock().unwrap().entry(subject(step.event)).or_default().clone();
        let _only_one = lock.lock().unwrap();
        self.journal.note(step.to_string());
        self.keep_logs();
        let wait = || sleep(step.lasts);
        if !self.operate(step.event, wait) {
            self.fail(step.event, wait);
        }
    }

    /// Repeats `attempt` until it works, as a GitOps controller does during an outage.
    pub fn insist<T>(&self, mut attempt: impl FnMut() -> anyhow::Result<T>) -> T {
        let deadline = self.journal.now() + PATIENCE;
        loop {
            match attempt() {
                Ok(result) => return result,
                Err(error) => assert!(self.journal.now() < deadline, "{error:#}"),
            }
            sleep(Duration::from_secs(1));
        }
    }

    /// The default namespace is that of the Services.
    pub fn kubectl(&self, command: &str) -> String {
        let arguments: Vec<_> = ["--namespace=lan"].into_iter().chain(command.split(' ')).collect();
        self.insist(|| self.lan.cluster.kubectl(&arguments))
    }

    pub fn apply(&self, objects: &[Value]) {
        self.with_file("apply", objects);
    }

    pub fn delete(&self, objects: &[Value]) {
        self.with_file("delete --ignore-not-found --wait=false", objects);
    }

    fn with_file(&self, command: &str, objects: &[Value]) {
        let file = tempfile::NamedTempFile::new_in(&self.directory).unwrap();
        std::fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string())
            .unwrap();
        let command = format!("{command} --filename={}", file.path().display());
        self.insist(|| self.lan.cluster.kubectl(&command.split(' ').collect::<Vec<_>>()));
    }

    /// Returns the objects that are still not Ready after a long wait.
    fn wait_until_ready(&self) -> Vec<String> {
        let deadline = self.journal.now() + PATIENCE;
        loop {
            let list: Value =
                serde_json::from_str(&self.kubectl(&format!("get {KINDS} --output=json"))).unwrap();
            let unready: Vec<_> =
                list["items"].as_array().unwrap().iter().filter_map(describe_if_unready).collect();
            if unready.is_empty() || self.journal.now() > deadline {
                return unready;
            }
            sleep(Duration::from_secs(2));
        }
    }

    /// Waits until all objects are Ready, and then until the checks allow no more excuses.
    pub fn converge(&self) -> Vec<Fault> {
        let unready = self.wait_until_ready();
        self.journal.note("all events have ended".to_owned());
        let end = super::checks::end_of_excuses(&self.journal.read()).max(self.journal.now()) + QUIET_END;
        sleep(Duration::from_secs_f64((end - self.journal.now()).max(0.0)));
        let at = self.journal.now();
        unready.into_iter().map(|subject| Fault::at(at, FaultKind::NotConverged, subject)).collect()
    }

    /// Links the logs of Sluice's pods, which a kubelet deletes with their pod.
    fn keep_logs(&self) {
        let link = r#"cd "$0" && mkdir -p kept-logs && for node in nodes/*; do for program in agent operator; do
            for log in "$node"/root/var/log/pods/sluice-system_sluice-$program-*/*/*.log; do
            ln -f "$log" "kept-logs/${node##*/}-$program.$(stat -c %i "$log").log"; done; done; done 2>/dev/null"#;
        Command::new("sh").args(["-c", link]).arg(self.lan.cluster.state()).status().unwrap();
    }

    /// Copies the logs of Sluice's pods, the objects and the LAN's capture to a directory that outlives the cluster.
    pub fn save_logs(&self) -> PathBuf {
        let name = format!("chaos-{}-{}", self.seed, jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S"));
        let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::create_dir_all(&directory).unwrap();
        self.keep_logs();
        for log in std::fs::read_dir(self.lan.cluster.state().join("kept-logs")).unwrap().map(Result::unwrap)
        {
            std::fs::copy(log.path(), directory.join(log.file_name())).unwrap();
        }
        std::fs::write(
            directory.join("objects.yaml"),
            self.kubectl(&format!("get {KINDS},nodes,pods --output=yaml")),
        )
        .unwrap();
        self.capture.signal(Signal::SIGUSR2).unwrap();
        std::fs::copy(self.directory.path().join(CAPTURE), directory.join(CAPTURE)).unwrap();
        let started = jiff::Timestamp::now() - jiff::SignedDuration::from_secs_f64(self.journal.now());
        std::fs::write(directory.join("second-0.txt"), format!("{started}\n")).unwrap();
        directory
    }
}

/// Records the headers of the Services' traffic, with the switch port of each packet.
fn start_capture(cluster: &Cluster, directory: &Path) -> Process {
    let mut tcpdump = cluster.netns("cp").command("tcpdump");
    tcpdump.args(["-i", "any", "-Q", "in", "-s", "110", "-Z", "root", "-w"]).arg(directory.join(CAPTURE));
    tcpdump.arg(
        "arp or ip proto 4 or udp port 6080 or tcp port 80 or tcp port 443 or tcp port 8080 or tcp port 179",
    );
    Process::start("tcpdump", directory, tcpdump).unwrap()
}

/// Names what an event changes. At most one node is out of service at a time.
fn subject(event: Event) -> String {
    use super::history::Object::{Filter, Protection, Set, StagedFilter};
    match event {
        Event::Edit(one) | Event::Mistype(one) | Event::Rename(one) | Event::Conflict(one) => match one {
            StagedFilter | Filter | Set | Protection => "filters".to_owned(),
            _ => format!("{one:?}"),
        },
        Event::Prune { .. } => "filters".to_owned(),
        Event::Cordon(_)
        | Event::Maintain(_)
        | Event::Reboot(_)
        | Event::Join(_)
        | Event::Partition(_)
        | Event::BreakPodNetwork(_) => "nodes".to_owned(),
        _ => format!("{event:?}"),
    }
}

fn describe_if_unready(object: &Value) -> Option<String> {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.find(|one| one["type"].as_str().is_some_and(|name| name.ends_with("Ready")));
    let is_current = |one: &Value| {
        object["metadata"]["generation"].is_null()
            || one["observedGeneration"] == object["metadata"]["generation"]
    };
    let is_ready = ready.is_some_and(|one| one["status"] == "True" && is_current(one));
    (!is_ready).then(|| format!("{} {}: {}", object["kind"], object["metadata"]["name"], json!(ready)))
}
