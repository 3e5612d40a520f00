//! Runs the BIRD routing daemon in a network namespace.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use tempfile::TempDir;

use crate::netns::Netns;
use crate::process::{Process, eventually, tail};

const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Bird {
    process: Process,
    directory: TempDir,
}

impl Bird {
    /// Returns once BIRD answers. BIRD is killed on drop, or when the calling thread exits.
    pub fn start(netns: &Netns, config: &str) -> anyhow::Result<Bird> {
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join("config"), format!("log stderr all; {config}"))?;
        let mut command = netns.command("setpriv");
        command.args("--pdeathsig KILL bird -f -c config -s socket".split(' ')).current_dir(&directory);
        let mut bird = Bird { process: Process::start("bird", directory.path(), command)?, directory };
        eventually(TIMEOUT, || {
            ensure!(bird.process.is_running(), "BIRD exited: {}", bird.log());
            Ok(bird.ask("show status")?.contains("up and running").then_some(()))
        })?;
        Ok(bird)
    }

    /// Returns BIRD's answer to a command, which may be an error message.
    pub fn ask(&self, command: &str) -> anyhow::Result<String> {
        let output =
            Command::new("birdc").args(["-s", "socket", command]).current_dir(&self.directory).output();
        let output = output.context("cannot run birdc; install it with ./setup.sh test")?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Repeats `command` until its answer contains `text`.
    pub fn wait(&self, command: &str, text: &str) -> anyhow::Result<()> {
        let mut answer = String::new();
        let found = eventually(TIMEOUT, || {
            answer = self.ask(command)?;
            Ok(answer.contains(text).then_some(()))
        });
        found.with_context(|| {
            format!("BIRD's answer to `{command}` lacks {text:?}: {answer}{}", tail(&self.log(), 8))
        })
    }

    /// Edits the configuration, and has BIRD load it.
    pub fn reconfigure(&self, edit: impl FnOnce(String) -> String) -> anyhow::Result<()> {
        let file = self.directory.path().join("config");
        std::fs::write(&file, edit(std::fs::read_to_string(&file)?))?;
        let answer = self.ask("configure")?;
        ensure!(answer.contains("Reconfigur"), "BIRD rejected the configuration: {answer}");
        Ok(())
    }

    pub fn log(&self) -> String {
        self.process.log()
    }
}
