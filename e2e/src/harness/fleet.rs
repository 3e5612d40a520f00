//! Runs a small fleet without Kubernetes: the operator in a hub network namespace and one agent in each edge namespace.
//!
//! A veth pair connects each edge's `eth0` to the hub, so control traffic and flood traffic arrive on the same filtered
//! interface.

mod admin;
pub mod distant;
mod router;
pub mod traffic_check;

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use sluice_proto::v1::admin_client::AdminClient;
use sluice_proto::v1::{ListRequest, NodeCounters, PolicyStatus};
use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::process::{Process, eventually, program, run, tail};
use tonic::transport::Channel;

use crate::traffic::http;

const OPERATOR_PORT: u16 = 9443;
/// Long enough for a debug build in an emulated guest.
const START_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Debug)]
pub struct Options {
    /// The prefix of namespace and pin names. It must be unique among concurrent fleets.
    pub prefix: String,
    /// The number of nodes, up to 255.
    pub edges: usize,
    /// Policies, state, logs and certificates.
    pub directory: PathBuf,
}

impl Options {
    /// Appends the PID to the prefix, so that fleets of different processes do not collide.
    pub fn unique(prefix: &str, edges: usize, directory: &Path) -> Options {
        Options { prefix: format!("{prefix}{}", std::process::id()), edges, directory: directory.to_owned() }
    }
}

pub struct Fleet {
    pub options: Options,
    pub hub: Netns,
    pub edges: Vec<Edge>,
    pub operator: Option<Process>,
    /// Additional arguments for the operator.
    pub operator_arguments: Vec<String>,
    /// The directory of another release's binaries, for processes started later. `None` selects this workspace's binaries.
    pub programs: Option<PathBuf>,
    /// The operator that [`Fleet::ask`] calls, as the hub reaches it.
    pub asked: SocketAddr,
    /// Mount point of the bpf file system, as agents see it.
    pub bpffs_mount: PathBuf,
    kept: bool,
}

pub struct Edge {
    pub name: String,
    pub netns: Netns,
    /// The operator address that the agent connects to.
    pub operator: String,
    /// Additional arguments for the agent.
    pub arguments: Vec<String>,
    pub agent: Option<Process>,
}

impl Fleet {
    /// Creates the namespaces and veth pairs, but starts no processes.
    pub fn build(options: Options) -> anyhow::Result<Fleet> {
        std::fs::create_dir_all(options.directory.join("policies"))?;
        let hub = Netns::create(&format!("{}-hub", options.prefix))?;
        let mut edges = Vec::new();
        for number in 1..=options.edges {
            let name = format!("edge-{number}");
            let netns = Netns::create(&format!("{}-{name}", options.prefix))?;
            let (near, far) = (format!("10.80.{number}.1/24"), format!("10.80.{number}.2/24"));
            let (near6, far6) = (format!("fd80:{number}::1/64"), format!("fd80:{number}::2/64"));
            let hub_end = End { netns: &hub, interface: &format!("to-{name}"), addresses: &[&near, &near6] };
            connect(hub_end, End { netns: &netns, interface: "eth0", addresses: &[&far, &far6] })?;
            netns.ip(&["route", "add", "default", "via", &format!("10.80.{number}.1")])?;
            netns.ip(&["route", "add", "default", "via", &format!("fd80:{number}::1")])?;
            let operator = format!("10.80.{number}.1:{OPERATOR_PORT}");
            edges.push(Edge { name, netns, operator, arguments: labelled("role=edge"), agent: None });
        }
        Ok(Fleet {
            options,
            hub,
            edges,
            operator: None,
            operator_arguments: Vec::new(),
            programs: None,
            asked: (Ipv4Addr::LOCALHOST, OPERATOR_PORT).into(),
            bpffs_mount: "/sys/fs/bpf".into(),
            kept: false,
        })
    }

    pub fn policies(&self) -> PathBuf {
        self.options.directory.join("policies")
    }

    /// Replaces the file atomically, so that the operator never reads a partial file.
    pub fn write_policy(&self, file: &str, text: &str) -> anyhow::Result<()> {
        let temporary = self.policies().join(format!(".{file}.tmp"));
        std::fs::write(&temporary, text)?;
        Ok(std::fs::rename(temporary, self.policies().join(file))?)
    }

    /// Returns a command that runs the CLI against this fleet's operator.
    pub fn cli(&self) -> anyhow::Result<Command> {
        let mut command = self.hub.command(self.program("kubectl-sluice")?);
        command.env_remove("KUBECONFIG").arg("--data").arg(self.data());
        Ok(command)
    }

    pub fn start_operator(&mut self) -> anyhow::Result<()> {
        let command = self.operator_command(&self.hub, &self.data())?;
        let mut operator = Process::start("operator", &self.options.directory, command)?;
        let ca = self.data().join("pki/ca.crt");
        let mut last = None;
        let up = eventually(START_TIMEOUT, || {
            if !operator.is_running() {
                bail!("the operator exited:\n{}", tail(&operator.log(), 20));
            }
            if !ca.exists() {
                return Ok(None);
            }
            last = self.connect_once().err();
            Ok(last.is_none().then_some(()))
        });
        up.with_context(|| format!("the operator does not answer: {last:?}\n{}", tail(&operator.log(), 20)))?;
        self.operator = Some(operator);
        Ok(())
    }

    /// Builds the command for an operator that reads this fleet's policies.
    pub fn operator_command(&self, host: &Netns, data: &Path) -> anyhow::Result<Command> {
        let mut command = host.command(self.program("sluice-operator")?);
        command.args(["--source", &format!("dir:{}", self.policies().display())]);
        command.arg("--data").arg(data);
        command.args(["--listen", &format!("0.0.0.0:{OPERATOR_PORT}"), "--metrics", "127.0.0.1:9090"]);
        command.args(&self.operator_arguments);
        Ok(command)
    }

    /// Starts an edge's agent with its own join token.
    pub fn start_agent(&mut self, edge: usize) -> anyhow::Result<()> {
        let command = self.agent_command(edge, &[])?;
        self.edges[edge].agent =
            Some(Process::start(&self.edges[edge].name, &self.options.directory, command)?);
        Ok(())
    }

    /// Builds the command for an edge's agent. `through` is an optional wrapper program with its arguments.
    pub fn agent_command(&self, edge: usize, through: &[&str]) -> anyhow::Result<Command> {
        let name = &self.edges[edge].name;
        let token_file = self.options.directory.join(format!("{name}.token"));
        if !token_file.exists() {
            let operator = self.program("sluice-operator")?.display().to_string();
            let data = self.data().display().to_string();
            std::fs::write(&token_file, run(&operator, &["token", name, "--data", &data])?)?;
        }
        let agent = self.program("sluice-agent")?;
        let line: Vec<&OsStr> = through.iter().map(OsStr::new).chain([agent.as_os_str()]).collect();
        let mut command = self.edges[edge].netns.command(line[0]);
        command.args(&line[1..]);
        command.args(["--node", name, "--operator", &self.edges[edge].operator]);
        command.env("SLUICE_CA", self.data().join("pki/ca.crt")).arg("--token-file").arg(&token_file);
        command.arg("--state").arg(self.state(edge));
        command.arg("--bpffs").arg(self.bpffs(edge));
        command.args(["--metrics", "127.0.0.1:9500"]).args(&self.edges[edge].arguments);
        Ok(command)
    }

    pub fn start(&mut self) -> anyhow::Result<()> {
        self.start_operator()?;
        (0..self.edges.len()).try_for_each(|edge| self.start_agent(edge))
    }

    fn program(&self, name: &str) -> anyhow::Result<PathBuf> {
        self.programs.as_ref().map_or_else(|| program(name), |directory| Ok(directory.join(name)))
    }

    pub fn data(&self) -> PathBuf {
        self.options.directory.join("operator")
    }

    /// Returns the state directory of an edge's agent.
    pub fn state(&self, edge: usize) -> PathBuf {
        self.options.directory.join(format!("state-{}", self.edges[edge].name))
    }

    /// Returns whether Sluice's XDP program is attached to the edge's `eth0`.
    pub fn is_attached(&self, edge: usize) -> anyhow::Result<bool> {
        let link = self.edges[edge].netns.ip(&["-d", "link", "show", "dev", "eth0"])?;
        Ok(link.contains("sluice_xdp"))
    }

    /// Returns an edge's pin directory.
    pub fn bpffs(&self, edge: usize) -> PathBuf {
        self.bpffs_mount.join(format!("{}-{}", self.options.prefix, self.edges[edge].name))
    }

    /// Returns the pin directory for the hub's ends of the veth pairs.
    fn hub_pins(&self) -> PathBuf {
        Path::new("/sys/fs/bpf").join(self.hub.name())
    }

    /// Runs a call against the operator from inside the hub.
    pub fn ask<T, F>(
        &self,
        call: impl FnOnce(AdminClient<Channel>) -> F + Send + 'static,
    ) -> anyhow::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = anyhow::Result<T>>,
    {
        admin::ask(self.hub.name().to_owned(), self.data(), self.asked, call)
    }

    pub fn statuses(&self) -> anyhow::Result<Vec<PolicyStatus>> {
        self.ask(async |mut operator| {
            Ok(operator.list_policies(ListRequest::default()).await?.into_inner().policies)
        })
    }

    /// Returns the epoch of the plans that the operator serves.
    pub fn epoch(&self) -> anyhow::Result<sluice_plan::Epoch> {
        self.ask(async |mut operator| {
            let answer = operator.list_policies(ListRequest::default()).await?.into_inner();
            Ok(answer.epoch.unwrap_or_default().into())
        })
    }

    pub fn counters(&self) -> anyhow::Result<Vec<NodeCounters>> {
        self.ask(async |mut operator| {
            Ok(operator.list_counters(ListRequest::default()).await?.into_inner().nodes)
        })
    }

    /// Returns a series of the operator, or 0 if it is absent.
    pub fn metric(&self, series: &str) -> anyhow::Result<u64> {
        let scrape = || http::ask(std::net::TcpStream::connect("127.0.0.1:9090")?, "/metrics");
        let text = self.hub.spawn(scrape).join().ok().context("the scrape panicked")??;
        Ok(text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok()).unwrap_or(0))
    }

    /// Waits until the policy is Ready on `nodes` nodes with a hash other than `not`, and returns its status.
    pub fn wait_ready(
        &self,
        policy: &str,
        nodes: u32,
        not: &str,
        within: Duration,
    ) -> anyhow::Result<PolicyStatus> {
        let (wanted, not, end) = (policy.to_owned(), not.to_owned(), Instant::now() + within);
        let ready = eventually(within, || {
            let (wanted, not) = (wanted.clone(), not.clone());
            // Retry after an error, because the operator may be restarting.
            Ok(self.ask(async move |operator| until_ready(operator, &wanted, nodes, &not, end).await).ok())
        });
        let last = self.statuses().ok().and_then(|all| all.into_iter().find(|status| status.name == policy));
        ready.with_context(|| format!("{policy} is not Ready on {nodes} nodes: {last:?}{}", self.log_tails()))
    }

    /// Disables the cleanup on drop, and appends the PIDs of the running processes to `pids`.
    pub fn keep(&mut self, pids: &mut Vec<String>) {
        self.kept = true;
        self.hub.keep();
        let agents = self.edges.iter_mut().flat_map(|edge| {
            edge.netns.keep();
            edge.agent.as_mut()
        });
        for process in agents.chain(self.operator.as_mut()) {
            pids.push(process.pid().to_string());
            process.keep();
        }
    }

    /// Returns the last lines of all logs, for a failing test's message.
    pub fn log_tails(&self) -> String {
        let agents = self.edges.iter().filter_map(|edge| Some((edge.name.as_str(), edge.agent.as_ref()?)));
        let operator = self.operator.as_ref().map(|operator| ("operator", operator));
        let section =
            |(name, process): (&str, &Process)| format!("\n--- {name}\n{}", tail(&process.log(), 12));
        operator.into_iter().chain(agents).map(section).collect()
    }

    fn connect_once(&self) -> anyhow::Result<()> {
        self.ask(async |mut operator| {
            operator.version(ListRequest::default()).await?;
            Ok(())
        })
    }
}

/// Returns the agent arguments that set one node label.
pub fn labelled(label: &str) -> Vec<String> {
    ["--label", label].map(str::to_owned).to_vec()
}

impl Drop for Fleet {
    /// Removes the pins, because agents leave their programs attached when they exit.
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        for edge in 0..self.edges.len() {
            drop(self.edges[edge].agent.take());
            let _ = std::fs::remove_dir_all(self.bpffs(edge));
        }
        let _ = std::fs::remove_dir_all(self.hub_pins());
    }
}

/// Polls over a single connection, because a handshake costs more than many requests.
async fn until_ready(
    mut operator: AdminClient<Channel>,
    policy: &str,
    nodes: u32,
    not: &str,
    end: Instant,
) -> anyhow::Result<PolicyStatus> {
    loop {
        let statuses = operator.list_policies(ListRequest::default()).await?.into_inner().policies;
        let found = statuses.into_iter().find(|status| status.name == policy);
        let ready = |status: &PolicyStatus| {
            status.ready == "True" && status.programmed == nodes && status.hash != not
        };
        match found.filter(ready) {
            Some(status) => return Ok(status),
            None if Instant::now() > end => bail!("not Ready in time"),
            None => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}
