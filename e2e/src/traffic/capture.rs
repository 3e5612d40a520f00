//! Captures the frames that arrive at an interface, after its XDP program has run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use pnet_datalink::{Channel, Config, DataLinkReceiver};
use sluice_testkit::netns::Netns;

/// How often the thread checks the stop flag.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A capture that stops on drop.
pub struct Capture {
    frames: Receiver<Vec<u8>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Capture {
    /// The capture also includes frames that the namespace sends.
    pub fn start(netns: &Netns, interface: &str) -> anyhow::Result<Capture> {
        let (sender, frames) = mpsc::channel();
        let (opened, ready) = mpsc::channel();
        let (stop, interface) = (Arc::new(AtomicBool::new(false)), interface.to_owned());
        let stopped = stop.clone();
        let thread = netns.spawn(move || match open(&interface) {
            Err(error) => drop(opened.send(Err(error))),
            Ok(mut wire) => {
                let _ = opened.send(Ok(()));
                while !stopped.load(Ordering::Relaxed) {
                    // An error means that the read timed out.
                    if let Ok(frame) = wire.next()
                        && sender.send(frame.to_vec()).is_err()
                    {
                        return;
                    }
                }
            }
        });
        ready.recv().context("the capture ended")??;
        Ok(Capture { frames, stop, thread: Some(thread) })
    }

    /// Returns the next frame for which `wanted` is true.
    pub fn wait(&self, within: Duration, wanted: impl Fn(&[u8]) -> bool) -> anyhow::Result<Vec<u8>> {
        let end = Instant::now() + within;
        loop {
            let frame = self.frames.recv_timeout(end.saturating_duration_since(Instant::now()));
            let frame = frame.with_context(|| format!("no such frame within {within:?}"))?;
            if wanted(&frame) {
                return Ok(frame);
            }
        }
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn open(interface: &str) -> anyhow::Result<Box<dyn DataLinkReceiver>> {
    let found = pnet_datalink::interfaces().into_iter().find(|known| known.name == interface);
    let found = found.with_context(|| format!("no interface {interface}"))?;
    let config = Config { read_timeout: Some(POLL_INTERVAL), read_buffer_size: 1 << 16, ..Config::default() };
    match pnet_datalink::channel(&found, config)? {
        Channel::Ethernet(_, receiver) => Ok(receiver),
        _ => bail!("{interface} is not an Ethernet interface"),
    }
}
