//! Measures the time that one CPU spends on a workload.
//!
//! The total covers the measuring thread, interrupt work done during its time, and work that the kernel defers to its own thread.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use anyhow::Context;
use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;

pub struct Clock {
    /// The `schedstat` file of the CPU's ksoftirqd thread.
    deferred: File,
}

impl Clock {
    /// Pins the calling thread to its current CPU, and returns that CPU's clock.
    pub fn pinned() -> anyhow::Result<Clock> {
        let cpu = sched_getcpu()?;
        let mut set = CpuSet::new();
        set.set(cpu)?;
        sched_setaffinity(Pid::from_raw(0), &set)?;
        let pid = thread(&format!("ksoftirqd/{cpu}"))?;
        Ok(Clock { deferred: File::open(format!("/proc/{pid}/schedstat"))? })
    }

    /// Runs `work`, and returns the CPU nanoseconds per frame.
    pub fn per_frame(&self, frames: u32, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<f64> {
        let before = self.now()?;
        work()?;
        Ok((self.now()? - before) as f64 / f64::from(frames))
    }

    fn now(&self) -> anyhow::Result<u64> {
        let own = Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)?);
        let mut text = [0; 64];
        let length = self.deferred.read_at(&mut text, 0)?;
        let text = std::str::from_utf8(&text[..length])?;
        let deferred: u64 = text.split(' ').next().context("schedstat is empty")?.parse()?;
        Ok(own.as_nanos() as u64 + deferred)
    }
}

/// Returns the PID of a kernel thread.
fn thread(name: &str) -> anyhow::Result<u32> {
    let has_name = |pid: &u32| {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.trim_end() == name)
    };
    let entries = std::fs::read_dir("/proc")?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.into_iter().find(has_name).with_context(|| format!("{name} is not visible in this PID namespace"))
}
