//! Runs the threads of one sample, and measures how much of their CPUs went to other work.

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::anyhow;

use super::cpus::{Cpus, KernelThread, Priority, occupy, timed};
use super::curve::Sample;
use super::generator::{Generator, probe_schedule};
use super::receiver::Receiver;

/// Floods at up to `rate` packets per second. The caller fills in the frames that overflowed.
pub fn run(
    (generator, receiver): (&Generator, &Receiver),
    cpus: Cpus,
    rate: f64,
    length: Duration,
) -> anyhow::Result<Sample> {
    let (schedule, epoch, ready) = (probe_schedule(length), Instant::now(), Barrier::new(3));
    let (finished, drained) = (AtomicBool::new(false), AtomicBool::new(false));
    let start_on = |cpu, priority| {
        let result = occupy(cpu, priority);
        ready.wait();
        result
    };
    std::thread::scope(|scope| {
        let application = scope.spawn(|| {
            start_on(cpus.receiver, Priority::Application)?;
            timed(|| receiver.read_probes(epoch, schedule.len(), &drained))
        });
        let idler = scope.spawn(|| {
            let _drained = SetOnExit(&drained);
            start_on(cpus.receiver, Priority::Traffic)?;
            timed(|| idle(&finished, &generator.queue_thread))
        });
        let sender = scope.spawn(|| {
            let _finished = SetOnExit(&finished);
            start_on(cpus.generator, Priority::Traffic)?;
            timed(|| generator.run(rate, &schedule, epoch))
        });
        let (sent, sender_time) = join(sender)?;
        let ((window, queue_time), idle_time) = join(idler)?;
        let (latencies, application_time) = join(application)?;
        let receiver_time = queue_time + idle_time + application_time;
        let own_share = sender_time.div_duration_f64(sent.length).min(receiver_time.div_duration_f64(window));
        Ok(Sample {
            length: sent.length,
            interference: (1.0 - own_share).max(0.0),
            flood_offered: sent.flood_frames,
            overflowed: 0,
            probes_sent: schedule.len() as u64,
            latencies,
        })
    })
}

/// Keeps the receiving CPU awake, because waking a virtual CPU takes longer than the latency to be measured.
///
/// This thread runs only while the queue is empty. Returns the elapsed time and the CPU time of the queue's thread.
fn idle(finished: &AtomicBool, queue: &KernelThread) -> anyhow::Result<(Duration, Duration)> {
    let (before, start) = (queue.cpu_time()?, Instant::now());
    while !finished.load(Ordering::Acquire) {
        std::thread::yield_now();
    }
    // The last frames may have arrived since the previous yield.
    std::thread::yield_now();
    Ok((start.elapsed(), queue.cpu_time()?.saturating_sub(before)))
}

fn join<T>(thread: ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a measuring thread panicked"))?
}

/// Releases the threads that wait for a flag, even after an error or a panic.
struct SetOnExit<'a>(&'a AtomicBool);

impl Drop for SetOnExit<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}
