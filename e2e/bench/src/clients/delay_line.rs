//! Connects the clients to the hub with a round trip of 80 ms. It copies the frames in user space, because not every kernel has netem.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use pnet_datalink::{Channel, Config, DataLinkReceiver, DataLinkSender};

use super::join;
use super::kinds::{Kind, NETWORK};
use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::harness::netns::{End, Netns, connect};
use sluice_e2e::protection::SERVER;
use sluice_e2e::traffic::raise_thread_priority;

const ONE_WAY: Duration = Duration::from_millis(40);

/// The line stops on drop.
pub struct DelayLine {
    pub clients: Netns,
    stop: Arc<AtomicBool>,
    _relay: Netns,
}

impl DelayLine {
    pub fn build(fleet: &Fleet) -> anyhow::Result<DelayLine> {
        let create = |name| Netns::create(&format!("{}-{name}", fleet.options.prefix));
        let (hub, clients, relay) = (&fleet.hub, create("clients")?, create("relay")?);
        for (netns, address, inner) in [(&clients, "10.81.0.2/24", "near"), (hub, "10.81.0.1/24", "far")] {
            connect(
                End { netns, interface: "line", addresses: &[address] },
                End { netns: &relay, interface: inner, addresses: &[] },
            )?;
            // A copied frame needs its checksum.
            ensure!(
                netns.command("ethtool").args(["-K", "line", "tx", "off"]).output()?.status.success(),
                "ethtool -K line tx off"
            );
        }
        clients.ip(&["route", "add", "local", NETWORK, "dev", "lo"])?;
        clients.ip(&["route", "add", &SERVER.to_string(), "via", "10.81.0.1"])?;
        hub.ip(&["route", "add", NETWORK, "via", "10.81.0.2"])?;
        hub.ip(&["route", "add", &SERVER.to_string(), "via", "10.80.1.2"])?;
        let stop = Arc::<AtomicBool>::default();
        let ((to_near, from_near), (to_far, from_far)) =
            join(relay.spawn(|| Ok((open("near")?, open("far")?))))?;
        for (from, to) in [(from_near, to_far), (from_far, to_near)] {
            let ((queue, due), stop) = (mpsc::channel(), stop.clone());
            std::thread::spawn(move || read(from, &queue, &stop));
            std::thread::spawn(move || write(to, due));
        }
        Ok(DelayLine { clients, stop, _relay: relay })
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
    queue: &mpsc::Sender<(Instant, Vec<u8>)>,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    raise_thread_priority()?;
    while !stop.load(Ordering::Relaxed) {
        if let Some(frame) = from.next().ok().filter(|frame| !is_filtered(frame)) {
            queue.send((Instant::now() + ONE_WAY, frame.to_vec()))?;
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

/// Stands for a firewall that drops the RST with which its client answers a challenge.
fn is_filtered(frame: &[u8]) -> bool {
    let Ok(SlicedPacket { net: Some(NetSlice::Ipv4(ip)), transport: Some(TransportSlice::Tcp(tcp)), .. }) =
        SlicedPacket::from_ethernet(frame)
    else {
        return false;
    };
    tcp.rst() && Kind::NewTcpBehindFirewall.has(ip.header().source_addr())
}
