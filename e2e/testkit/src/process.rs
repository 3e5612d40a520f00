//! Starts programs under test with their output in a log file, and stops them by pid.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    keep: bool,
}

impl Process {
    /// Starts `command` with standard output and error in `DIR/NAME.log`.
    pub fn start(name: &str, directory: &Path, mut command: Command) -> anyhow::Result<Process> {
        let log = directory.join(format!("{name}.log"));
        let out = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .with_context(|| log.display().to_string())?;
        command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
        let child = command.spawn().with_context(|| format!("start {name}: {:?}", command.get_program()))?;
        Ok(Process { name: name.to_owned(), child, log, keep: false })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Lets the program outlive this value.
    pub fn keep(&mut self) {
        self.keep = true;
    }

    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal)
            .with_context(|| format!("{signal} to {}", self.name))
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::SIGTERM)?;
        self.wait(within)
    }

    pub fn kill(&mut self) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::SIGKILL)?;
        self.wait(Duration::from_secs(5))
    }

    /// Sends a signal, and returns the exit status. Fails the test if the process does not exit within a minute.
    #[track_caller]
    pub fn end(mut self, signal: Signal) -> ExitStatus {
        self.signal(signal).and_then(|()| self.wait(Duration::from_secs(60))).expect("the process exits")
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    pub fn wait(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        let ended = eventually(within, || Ok(self.child.try_wait()?));
        ended.with_context(|| {
            format!("{} did not exit; its log ends with:\n{}", self.name, tail(&self.log(), 20))
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.keep && self.is_running() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Runs a tool and returns its standard output. If the tool fails, the error includes its standard error.
pub fn run(tool: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(tool).args(arguments).output();
    let output = output.with_context(|| format!("{tool} is not installed"))?;
    if !output.status.success() {
        bail!("{tool} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Polls `ask` until it returns a value or an error, or until the timeout expires.
///
/// The pause grows with the cost of a poll, so that a waiting test leaves the CPUs to others. It adds at most 5% to the wait.
pub fn eventually<T>(
    within: Duration,
    mut ask: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(answer) = ask()? {
            return Ok(answer);
        }
        if start.elapsed() >= within {
            bail!("timed out after {within:?}");
        }
        let pause = (4 * asked.elapsed()).clamp(Duration::from_millis(5), Duration::from_millis(500));
        let remaining = within.saturating_sub(start.elapsed());
        std::thread::sleep(pause.min(start.elapsed() / 20).min(remaining).max(Duration::from_millis(1)));
    }
}

/// Polls until `holds` returns true, and fails the test if the timeout expires first.
#[track_caller]
pub fn assert_eventually(what: &str, within: Duration, mut holds: impl FnMut() -> bool) {
    let result = eventually(within, || Ok(holds().then_some(())));
    assert!(result.is_ok(), "waited {within:?} in vain for {what}");
}

/// Raises a traffic thread's priority above that of the programs under test, so that a busy machine does not starve it.
pub fn raise_thread_priority() -> anyhow::Result<()> {
    run("renice", &["-n", "-15", "-p", &nix::unistd::gettid().to_string()]).map(drop)
}

/// The last lines of a log.
pub fn tail(text: &str, lines: usize) -> String {
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Finds a workspace binary in the build directory of the running test or demo.
pub fn program(name: &str) -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe()?;
    let mut directory = own.parent().context("the binary has no parent directory")?;
    // Cargo puts a test in PROFILE/build/PACKAGE/HASH/out.
    if directory.ends_with("out") {
        directory = directory.ancestors().nth(4).unwrap_or(directory);
    }
    let path = directory.join(name);
    if !path.exists() {
        bail!("{} is not built: run `make build`", path.display());
    }
    Ok(path)
}
