//! Runs the commands of `docs/operations/restoring.md` and `docs/operations/security.md` verbatim.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use sluice_e2e::harness::cluster::{Cluster, output};
use sluice_testkit::process::program;
use tempfile::TempDir;

pub const RESTORING: &str = include_str!("../../../docs/operations/restoring.md");
pub const SECURITY: &str = include_str!("../../../docs/operations/security.md");

/// A shell for documented commands. It has kubectl with the plugin, Helm, the charts and a shared working directory.
pub struct Terminal<'c> {
    cluster: &'c Cluster,
    directory: TempDir,
    token: String,
}

/// A cluster administrator whose token the operator can verify with a TokenReview.
const ADMINISTRATOR: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: administrator, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: administrator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: administrator, namespace: default}]
";

impl Terminal<'_> {
    pub fn open(cluster: &Cluster) -> Terminal<'_> {
        let directory = tempfile::tempdir().unwrap();
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        std::os::unix::fs::symlink(repository.join("charts"), directory.path().join("charts")).unwrap();
        let scripts = repository.join("e2e/cluster");
        let (scripts, plugin) = (scripts.display(), program("kubectl-sluice").unwrap());
        let kubectl = format!(
            "if [ \"$1\" = sluice ]; then shift; exec {} \"$@\"; fi\nexec {scripts}/k \"$@\"",
            plugin.display()
        );
        for (name, text) in [("kubectl", kubectl), ("helm", format!("exec {scripts}/helm \"$@\""))] {
            let path = directory.path().join("bin").join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        }
        let mut terminal = Terminal { cluster, directory, token: String::new() };
        terminal.log_in();
        terminal
    }

    /// Call this again after the cluster has lost its service accounts.
    pub fn log_in(&mut self) {
        self.cluster.apply(ADMINISTRATOR).unwrap();
        self.token = self.cluster.kubectl(&["create", "token", "administrator"]).unwrap().trim().to_owned();
    }

    /// Returns a command's standard output. The error contains the output of a failed command.
    pub fn run(&self, command: &str) -> anyhow::Result<String> {
        let path = format!("{}/bin:{}", self.directory.path().display(), std::env::var("PATH")?);
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).current_dir(self.directory.path());
        output(self.cluster.meant_by(&mut shell).env("PATH", path).env("SLUICE_TOKEN", &self.token))
    }

    /// Runs the commands under a heading in order.
    pub fn follow(&self, page: &str, heading: &str) {
        for command in commands(page, heading) {
            self.run(&command).unwrap_or_else(|error| panic!("{heading}: {error:#}"));
        }
    }
}

/// Returns the commands in a section's code blocks.
pub fn commands(page: &str, heading: &str) -> Vec<String> {
    let (_, section) = page.split_once(&format!("\n{heading}\n")).unwrap_or_else(|| panic!("no {heading}"));
    let (mut commands, mut is_block) = (Vec::new(), false);
    for line in section.replace("\\\n", "").lines().map(str::trim) {
        match line {
            "```" => is_block = !is_block,
            "" => {}
            _ if is_block => commands.push(line.to_owned()),
            _ if line.starts_with('#') => break,
            _ => {}
        }
    }
    assert!(!commands.is_empty(), "no commands under {heading}");
    commands
}
