//! Runs data plane calls in order on a dedicated thread.
//!
//! The calls block, and the data plane must be used by one thread at a time.

use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use sluice_datapath::{Datapath, State};
use tokio::sync::oneshot;

/// How often the thread checks the conditions of [`DatapathHandle::until`].
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);

enum Work {
    Call(Box<dyn FnOnce(&mut Datapath) + Send>),
    Until(Waiter),
}

struct Waiter {
    condition: Box<dyn FnMut(&mut Datapath) -> bool + Send>,
    /// Dropping it ends the wait.
    wake: oneshot::Sender<()>,
}

/// Queues calls for the thread, which runs them in order. The thread exits when the last handle is dropped.
#[derive(Clone)]
pub struct DatapathHandle {
    work: mpsc::Sender<Work>,
}

impl DatapathHandle {
    /// Opens the data plane on the new thread, which is in the caller's network namespace.
    pub async fn start(bpffs: PathBuf, state: State) -> anyhow::Result<(DatapathHandle, JoinHandle<()>)> {
        let (work, queue) = mpsc::channel::<Work>();
        let (opened, result) = oneshot::channel();
        let body = move || match Datapath::open(bpffs, state) {
            Ok(mut datapath) => {
                _ = opened.send(Ok(()));
                serve(&mut datapath, &queue);
                datapath.leave();
            }
            Err(error) => {
                _ = opened.send(Err(error));
            }
        };
        let thread =
            std::thread::Builder::new().name("datapath".into()).spawn(body).context("starting a thread")?;
        result.await.context("the datapath thread has stopped")??;
        Ok((DatapathHandle { work }, thread))
    }

    /// Runs `work` on the thread, and returns its result.
    ///
    /// # Errors
    /// The thread has exited, which is fatal for the agent.
    pub async fn call<R: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Datapath) -> R + Send + 'static,
    ) -> anyhow::Result<R> {
        let (answer, result) = oneshot::channel();
        let work = Work::Call(Box::new(move |datapath| {
            let output = work(datapath);
            _ = answer.send(output);
        }));
        self.work.send(work).ok().context("the datapath thread has stopped")?;
        result.await.context("the datapath thread has stopped")
    }

    /// Waits for a condition that no kernel event announces, or for the thread's end. One wake-up checks all such conditions.
    pub async fn until(self, condition: impl FnMut(&mut Datapath) -> bool + Send + 'static) {
        let (wake, ended) = oneshot::channel();
        _ = self.work.send(Work::Until(Waiter { condition: Box::new(condition), wake }));
        _ = ended.await;
    }
}

fn serve(datapath: &mut Datapath, queue: &mpsc::Receiver<Work>) {
    let mut waiters = Vec::new();
    let mut checked_at = Instant::now();
    loop {
        match queue.recv_timeout(CHECK_INTERVAL.saturating_sub(checked_at.elapsed())) {
            Ok(Work::Call(work)) => work(datapath),
            Ok(Work::Until(waiter)) => waiters.push(waiter),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if checked_at.elapsed() >= CHECK_INTERVAL {
            // Removing a waiter drops its sender, which wakes the waiting task.
            waiters.retain_mut(|waiter| {
                let is_done = waiter.wake.is_closed() || (waiter.condition)(datapath);
                !is_done
            });
            checked_at = Instant::now();
        }
    }
}
