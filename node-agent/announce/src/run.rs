//! The I/O loop, which connects the announcer to its sockets and the clock.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use crate::Announcements;
use crate::announcer::Announcer;
use crate::sockets::Sockets;

/// The resolution of the election's timers.
const TICK: Duration = Duration::from_millis(25);
/// The interval between attempts to set up sockets after a failure.
const RETRY: Duration = Duration::from_secs(5);

/// Announces `wanted` until its channel closes, and publishes the VIPs that this node owns.
///
/// Without `CAP_NET_RAW` it logs one warning and announces nothing.
pub async fn run(mut wanted: watch::Receiver<Announcements>, owned: watch::Sender<BTreeSet<IpAddr>>) {
    let (mut announcer, mut sockets) = (Announcer::default(), Sockets::default());
    let (mut tick, mut retry) = (interval(TICK), interval(RETRY));
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut is_failing = false;
    wanted.mark_changed();
    loop {
        tokio::select! {
            changed = wanted.changed() => {
                if changed.is_err() {
                    return;
                }
                let mut possible = wanted.borrow_and_update().clone();
                let result = sockets.update(&mut possible);
                if !is_failing && let Err(error) = &result {
                    warn(error);
                }
                is_failing = result.is_err();
                retry.reset();
                announcer.update(possible, Instant::now());
                publish(&owned, announcer.owned());
            }
            _ = retry.tick(), if is_failing => wanted.mark_changed(),
            frames = sockets.receive() => {
                let frames = frames.inspect_err(|error| tracing::debug!(%error, "cannot receive announcements"));
                for (ifindex, frame) in frames.unwrap_or_default() {
                    if let Some(reply) = announcer.receive(ifindex, &frame, Instant::now()) {
                        sockets.send(ifindex, &reply);
                    }
                }
                // Waiting for readiness never yields during a flood.
                tokio::task::coop::consume_budget().await;
            }
            _ = tick.tick(), if announcer.has_timers() => {
                for (ifindex, frame) in announcer.poll(Instant::now()) {
                    sockets.send(ifindex, &frame);
                }
                publish(&owned, announcer.owned());
            }
        }
    }
}

fn warn(error: &io::Error) {
    if error.kind() == io::ErrorKind::PermissionDenied {
        tracing::warn!(%error, "cannot announce addresses on the LAN: grant CAP_NET_RAW, or pass --no-layer2");
    } else {
        tracing::warn!(%error, "cannot announce some addresses on the LAN; retrying");
    }
}

fn publish(owned: &watch::Sender<BTreeSet<IpAddr>>, now: BTreeSet<IpAddr>) {
    owned.send_if_modified(|before| {
        now.difference(before).for_each(|vip| tracing::info!(%vip, "this node now announces the VIP"));
        before.difference(&now).for_each(|vip| tracing::info!(%vip, "this node no longer announces the VIP"));
        let changed = *before != now;
        *before = now;
        changed
    });
}
