//! Runs a real Kubernetes cluster in Linux namespaces, using the scripts in `e2e/cluster`.
//!
//! The cluster is torn down when this process exits.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::Value;
use sluice_testkit::bridge;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{eventually, program};

pub struct Cluster {
    name: String,
    scripts: PathBuf,
    pub kubeconfig: PathBuf,
}

/// A directory of binaries, and the image tag that a chart expects for them.
pub struct Release {
    pub version: &'static str,
    pub programs: PathBuf,
    /// The images that the nodes import.
    pub images: &'static [&'static str],
}

impl Release {
    /// Returns the latest build of this workspace.
    pub fn this() -> anyhow::Result<Release> {
        let built = program("sluice-agent")?;
        let programs = built.parent().context("the binary has no parent directory")?.to_owned();
        Ok(Release { version: env!("CARGO_PKG_VERSION"), programs, images: &["operator", "agent", "cli"] })
    }
}

impl Cluster {
    /// Starts only the API server and etcd.
    pub fn api(name: &str) -> anyhow::Result<Cluster> {
        Cluster::start(name, "api-up.sh", &[])
    }

    /// Starts a complete cluster whose nodes have the images of `releases`.
    /// Options of `up.sh` may precede the names in `nodes`.
    pub fn with_nodes(name: &str, nodes: &[&str], releases: &[Release]) -> anyhow::Result<Cluster> {
        let mut arguments = Vec::new();
        for release in releases {
            let mut build = Command::new(scripts().join("cached-images.sh"));
            let directory = output(build.arg(&release.programs).arg(release.version))?;
            for image in release.images {
                arguments.extend(["--image".to_owned(), format!("{}/{image}.tar", directory.trim_end())]);
            }
        }
        let arguments = arguments.iter().map(String::as_str).chain(nodes.iter().copied());
        Cluster::start(name, "up.sh", &arguments.collect::<Vec<_>>())
    }

    /// Starts the cluster of `make demo-cluster`.
    pub fn demo(name: &str) -> anyhow::Result<Cluster> {
        Cluster::start(name, "demo/up.sh", &[&Release::this()?.programs.display().to_string()])
    }

    fn start(prefix: &str, script: &str, nodes: &[&str]) -> anyhow::Result<Cluster> {
        let pid = std::process::id().to_string();
        let mut cluster =
            Cluster { name: format!("{prefix}-{pid}"), scripts: scripts(), kubeconfig: PathBuf::new() };
        let printed = cluster.script(script, &[&["--owner", pid.as_str()], nodes].concat())?;
        let path = printed.lines().find_map(|line| line.strip_prefix("KUBECONFIG="));
        cluster.kubeconfig = path.with_context(|| format!("{script} names no kubeconfig"))?.into();
        Ok(cluster)
    }

    /// Runs a script from `e2e/cluster` with [`output`].
    pub fn script(&self, name: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(self.scripts.join(name));
        output(command.env("CLUSTER", &self.name).args(arguments))
    }

    /// Cuts the node off. Its link stays up, as behind a failed switch.
    pub fn unplug(&self, node: &str) -> anyhow::Result<()> {
        self.netns("cp").ip(&["link", "set", &format!("v-{node}"), "nomaster"])?;
        Ok(())
    }

    /// Reconnects a node after [`Cluster::unplug`].
    pub fn plug_in(&self, node: &str) -> anyhow::Result<()> {
        bridge::plug_in(&self.netns("cp"), "br0", &format!("v-{node}"), &self.netns(node))
    }

    /// Builds `e2e/cluster/web.c` and loads it onto every node. Returns the image's name.
    pub fn load_web_image(&self) -> anyhow::Result<&'static str> {
        let directory = tempfile::tempdir()?;
        let archive = directory.path().join("web.tar").display().to_string();
        self.script("web-image.sh", &[&archive])?;
        self.script("load.sh", &[&archive])?;
        Ok("localhost/web:1")
    }

    /// Returns the path of the audit log for the service accounts in `sluice-system`. Each line is a JSON event.
    pub fn audit_log(&self) -> PathBuf {
        self.state().join("audit.log")
    }

    /// Returns the directory with the cluster's certificates, logs, etcd data and API server socket.
    pub fn state(&self) -> PathBuf {
        let pki = self.kubeconfig.parent();
        pki.and_then(Path::parent).unwrap_or(Path::new(".")).to_owned()
    }

    /// Runs kubectl as the cluster administrator.
    pub fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        output(&mut self.kubectl_command(arguments))
    }

    /// Builds the command that [`Cluster::kubectl`] runs.
    pub fn kubectl_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.scripts.join("k"));
        self.meant_by(command.args(arguments));
        command
    }

    /// Writes a kubeconfig to `directory` that authenticates only with this token.
    pub fn kubeconfig_of(&self, name: &str, token: &str, directory: &Path) -> anyhow::Result<PathBuf> {
        let kubeconfig = directory.join(format!("{name}.kubeconfig"));
        std::fs::copy(&self.kubeconfig, &kubeconfig)?;
        let of = format!("--kubeconfig={}", kubeconfig.display());
        let token = format!("--token={}", token.trim());
        self.kubectl(&[&of, "config", "set-credentials", name, &token])?;
        self.kubectl(&[&of, "config", "set-context", "--current", &format!("--user={name}")])?;
        Ok(kubeconfig)
    }

    /// Fetches an object from the API server.
    pub fn object(&self, kind: &str, name: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.kubectl(&["get", kind, name, "-o", "json"])?)?)
    }

    /// Returns the kstatus result for `KIND/NAME`.
    pub fn health(&self, object: &str) -> anyhow::Result<String> {
        let mut command = Command::new(self.scripts.join("health"));
        Ok(output(self.meant_by(command.arg(object)))?.trim().to_owned())
    }

    /// Runs `kubectl apply` on the YAML text.
    pub fn apply(&self, yaml: &str) -> anyhow::Result<String> {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile()?;
        std::fs::write(file.path(), yaml)?;
        self.kubectl(&["apply", "-f", &file.path().display().to_string()])
    }

    /// Polls an object until `is` returns true.
    pub fn wait_for(
        &self,
        kind: &str,
        name: &str,
        within: Duration,
        mut is: impl FnMut(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        let mut last = None;
        let found = eventually(within, || {
            last = self.object(kind, name).ok();
            Ok(last.clone().filter(|object| is(object)))
        });
        found.with_context(|| {
            let status = last.map_or_default(|last| last["status"].to_string());
            format!("{kind} {name} stays {status}\n{}", self.log_tails())
        })
    }

    /// Returns the status and the last log lines of all Sluice pods, for a failing test's message.
    pub fn log_tails(&self) -> String {
        let of_namespace = "-n=sluice-system";
        let pods =
            self.kubectl(&["get", "pods", of_namespace, "-l=app.kubernetes.io/name=sluice", "-o=name"]);
        // Fetch each log separately, so that one unreachable node does not hide the other logs.
        let log_of = |pod: &str| self.kubectl(&["logs", of_namespace, pod, "--prefix", "--tail=15"]);
        let or_error =
            |printed: anyhow::Result<String>| printed.unwrap_or_else(|error| format!("{error:#}\n"));
        let pod_table = || self.kubectl(&["get", "pods", of_namespace, "-o=wide"]);
        match pods {
            Ok(pods) => [pod_table()].into_iter().chain(pods.lines().map(log_of)).map(or_error).collect(),
            Err(error) => format!("{error:#}"),
        }
    }

    /// Runs Helm as the cluster administrator.
    pub fn helm(&self, arguments: &[&str]) -> anyhow::Result<String> {
        // Helm prints the output of hooks to standard error.
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$0\" \"$@\" 2>&1"]).arg(self.scripts.join("helm"));
        output(self.meant_by(command.args(arguments))).with_context(|| self.log_tails())
    }

    /// Points a command, and any scripts that it runs, at this cluster.
    pub fn meant_by<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        // Successive clusters reuse one address, so each needs its own kubectl cache.
        let cache = self.kubeconfig.with_file_name("kubectl-cache");
        command.env("KUBECONFIG", &self.kubeconfig).env("CLUSTER", &self.name).env("KUBECACHEDIR", cache)
    }

    /// Runs a command in all namespaces of a node.
    pub fn on_node(&self, node: &str, command: &[&str]) -> anyhow::Result<String> {
        self.script("node-exec.sh", &[&[node], command].concat())
    }

    pub fn netns(&self, of: &str) -> Netns {
        Netns::existing(&format!("{}.{of}", self.name))
    }
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster")
}

/// Returns a command's standard output. If the command fails, the error includes both output streams.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let Output { status, stdout, stderr } = command.output().with_context(|| format!("{command:?}"))?;
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    if !status.success() {
        bail!("{command:?}: {status}\n{stdout}{}", String::from_utf8_lossy(&stderr));
    }
    Ok(stdout)
}
