//! Connects two namespaces with a delay. It copies the frames in user space, because not every kernel has netem.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use pnet_datalink::{Channel, Config, DataLinkReceiver, DataLinkSender};

use crate::netns::{End, Netns, connect};
use crate::process::raise_thread_priority;

/// An Ethernet link for the traffic of clients. It is too slow for floods. The link is removed on drop.
pub struct DelayLine {
    stop: Arc<AtomicBool>,
    _relay: Netns,
}

/// The properties of a [`DelayLine`].
#[derive(Clone, Copy)]
pub struct Path {
    pub round_trip: Duration,
    /// Selects the frames that are lost, in either direction.
    pub drops: fn(&[u8]) -> bool,
}

impl Path {
    pub fn lossless(round_trip: Duration) -> Path {
        Path { round_trip, drops: |_| false }
    }
}

impl DelayLine {
    /// Creates both ends, like [`connect`].
    pub fn connect(a: End<'_>, b: End<'_>, path: Path) -> anyhow::Result<DelayLine> {
        let relay = Netns::without_ipv6()?;
        for (end, inner) in [(a, "near"), (b, "far")] {
            connect(end, End { netns: &relay, interface: inner, addresses: &[] })?;
            // A copied frame needs its checksum.
            end.netns.run("ethtool", &["-K", end.interface, "tx", "off"])?;
        }
        let stop = Arc::<AtomicBool>::default();
        let ((to_near, from_near), (to_far, from_far)) =
            relay.inside(|| Ok((open("near")?, open("far")?)))?;
        for (from, to) in [(from_near, to_far), (from_far, to_near)] {
            let ((queue, due), stop) = (mpsc::channel(), stop.clone());
            std::thread::spawn(move || read(from, path, &queue, &stop));
            std::thread::spawn(move || write(to, due));
        }
        Ok(DelayLine { stop, _relay: relay })
    }
}

impl Drop for DelayLine {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The socket does not receive the frames that it sends.
fn open(interface: &str) -> anyhow::Result<(Box<dyn DataLinkSender>, Box<dyn DataLinkReceiver>)> {
    let found = pnet_datalink::interfaces().into_iter().find(|known| known.name == interface);
    let config = Config { read_timeout: Some(Duration::from_millis(200)), ..Config::default() };
    match pnet_datalink::channel(&found.with_context(|| format!("no interface {interface}"))?, config)? {
        Channel::Ethernet(sender, receiver) => Ok((sender, receiver)),
        _ => bail!("{interface} is not an Ethernet interface"),
    }
}

fn read(
    mut from: Box<dyn DataLinkReceiver>,
    path: Path,
    queue: &mpsc::Sender<(Instant, Vec<u8>)>,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    raise_thread_priority()?;
    while !stop.load(Ordering::Relaxed) {
        if let Some(frame) = from.next().ok().filter(|frame| !(path.drops)(frame)) {
            queue.send((Instant::now() + path.round_trip / 2, frame.to_vec()))?;
        }
    }
    Ok(())
}

fn write(mut to: Box<dyn DataLinkSender>, due: mpsc::Receiver<(Instant, Vec<u8>)>) -> anyhow::Result<()> {
    raise_thread_priority()?;
    for (time, frame) in due {
        std::thread::sleep(time.saturating_duration_since(Instant::now()));
        // A lost frame shows in the clients' results.
        _ = to.send_to(&frame, None);
    }
    Ok(())
}
