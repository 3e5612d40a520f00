//! Runs BIRD in the caller's network namespace.

use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub struct Bird {
    process: Child,
    directory: TempDir,
}

impl Bird {
    /// BIRD is killed on drop, or when the calling thread exits.
    pub fn start(config: &str) -> anyhow::Result<Bird> {
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join("config"), config)?;
        let arguments = "--pdeathsig KILL bird -f -c config -s socket".split(' ');
        let process = Command::new("setpriv").args(arguments).current_dir(&directory).spawn()?;
        let bird = Bird { process, directory };
        bird.wait("show status", "up and running")?;
        Ok(bird)
    }

    /// Repeats `command` until its answer contains `text`.
    pub fn wait(&self, command: &str, text: &str) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut client = Command::new("birdc");
        client.args(["-s", "socket", command]).current_dir(&self.directory);
        loop {
            let output = client.output().context("cannot run birdc; install it with ./setup.sh bench")?;
            let answer = String::from_utf8_lossy(&output.stdout);
            if answer.contains(text) {
                return Ok(());
            }
            ensure!(started.elapsed() < TIMEOUT, "BIRD's answer to `{command}` lacks {text:?}: {answer}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Bird {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
