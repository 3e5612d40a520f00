//! Runs the sink on its own thread. A reader that pauses then blocks neither the connection's keep-alives nor signals.

use anyhow::Context;
use sluice_proto::v1::CaptureEvent;
use tokio::sync::{mpsc, oneshot};

use super::sink::Sink;
use crate::args::Capture;

/// The operator buffers what does not fit, and counts what it has to discard.
const QUEUED_EVENTS: usize = 4;
const STOPPED: &str = "the output thread has stopped";

pub struct Output {
    events: mpsc::Sender<CaptureEvent>,
    result: oneshot::Receiver<anyhow::Result<()>>,
}

impl Output {
    pub async fn open(args: &Capture) -> anyhow::Result<Output> {
        let (events, mut queue) = mpsc::channel(QUEUED_EVENTS);
        let (report_open, opened) = oneshot::channel();
        let (report_end, result) = oneshot::channel();
        let args = args.clone();
        // A report fails only if the command no longer waits for it.
        std::thread::spawn(move || match Sink::open(&args) {
            Err(error) => {
                let _ = report_open.send(Err(error));
            }
            Ok(mut sink) => {
                let _ = report_open.send(Ok(()));
                let written = write_all(&mut sink, &mut queue);
                let finished = sink.finish();
                let _ = report_end.send(written.and(finished));
            }
        });
        opened.await.context(STOPPED)??;
        Ok(Output { events, result })
    }

    /// Waits for room in the queue. Returns `None` if writing has failed. [`Output::finish`] has the error.
    pub async fn reserve(&self) -> Option<mpsc::Permit<'_, CaptureEvent>> {
        self.events.reserve().await.ok()
    }

    /// Waits for `work`. Returns `None` if writing fails first.
    pub async fn unless_failed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            () = self.events.closed() => None,
            done = work => Some(done),
        }
    }

    /// Waits until every queued packet is written.
    pub async fn finish(self) -> anyhow::Result<()> {
        drop(self.events);
        self.result.await.context(STOPPED)?
    }
}

fn write_all(sink: &mut Sink, queue: &mut mpsc::Receiver<CaptureEvent>) -> anyhow::Result<()> {
    while let Some(event) = queue.blocking_recv() {
        sink.write(&event)?;
    }
    Ok(())
}
