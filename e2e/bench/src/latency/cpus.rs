//! Pins the measuring threads to their CPUs with real-time priority, and reads their CPU time.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, gettid};
use sluice_testkit::process::run;

const THIS_THREAD: Pid = Pid::from_raw(0);

#[derive(Clone, Copy, Debug)]
pub struct Cpus {
    pub generator: usize,
    pub receiver: usize,
}

impl Cpus {
    pub fn choose(generator: Option<usize>, receiver: Option<usize>) -> anyhow::Result<Cpus> {
        let allowed = sched_getaffinity(THIS_THREAD)?;
        let available: Vec<usize> =
            (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true)).collect();
        let [first, .., last] = available[..] else {
            bail!("only one CPU is available: run this benchmark on at least two");
        };
        let (generator, receiver) = (generator.unwrap_or(first), receiver.unwrap_or(last));
        ensure!(
            generator != receiver && available.contains(&generator) && available.contains(&receiver),
            "cannot send on CPU {generator} and receive on CPU {receiver}: \
             set --generator-cpu and --receiver-cpu to different CPUs of {available:?}"
        );
        Ok(Cpus { generator, receiver })
    }
}

/// Threads of equal priority take turns only when one yields or sleeps.
#[derive(Clone, Copy)]
pub enum Priority {
    Traffic = 1,
    Application = 2,
}

pub fn occupy(cpu: usize, priority: Priority) -> anyhow::Result<()> {
    set_priority(gettid(), priority)?;
    let mut set = CpuSet::new();
    set.set(cpu)?;
    sched_setaffinity(THIS_THREAD, &set).with_context(|| format!("pin a thread to CPU {cpu}"))
}

/// Returns the result of `work`, and the CPU time that the calling thread spent on it.
pub fn timed<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, Duration)> {
    let now = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    let before = now()?;
    Ok((work()?, now()? - before))
}

pub struct KernelThread(Pid);

impl KernelThread {
    /// Finds a thread that this process has caused the kernel to start, and raises its priority.
    pub fn prioritize(name: &str) -> anyhow::Result<KernelThread> {
        let has_name = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.trim_end() == name)
        };
        let entries = std::fs::read_dir("/proc")?.flatten();
        let found = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).find(has_name);
        let pid = found
            .context("kernel threads are not visible: run this benchmark in the host's PID namespace")?;
        set_priority(Pid::from_raw(pid), Priority::Traffic)?;
        Ok(KernelThread(Pid::from_raw(pid)))
    }

    pub fn cpu_time(&self) -> anyhow::Result<Duration> {
        let statistics = std::fs::read_to_string(format!("/proc/{}/schedstat", self.0))?;
        Ok(Duration::from_nanos(statistics.split(' ').next().unwrap_or_default().parse()?))
    }
}

fn set_priority(thread: Pid, priority: Priority) -> anyhow::Result<()> {
    run("chrt", &["--fifo", "--pid", &(priority as u8).to_string(), &thread.to_string()])
        .context("real-time scheduling is needed: run this benchmark as root on the host")?;
    Ok(())
}
