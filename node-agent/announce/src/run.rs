//! The I/O loop, which connects the announcer to its sockets and the clock.

use std::io;
use std::time::{Duration, Instant, SystemTime};

use sluice_election::Announcer;
use tokio::sync::watch;
use tokio::time::{interval, sleep_until};

use crate::sockets::Sockets;
use crate::{Announcements, Conflict, Outcome, format_mac};

/// The resolution of the election's timers.
const TICK: Duration = Duration::from_millis(25);
/// The interval between attempts to set up sockets after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Announces `wanted` until its channel closes, and publishes the outcome.
///
/// Without `CAP_NET_RAW` it logs one warning and announces nothing.
pub async fn run(mut wanted: watch::Receiver<Announcements>, outcome: watch::Sender<Outcome>) {
    let mut announcer = Announcer::default();
    let mut sockets = Sockets::default();
    let mut retry = interval(RETRY_INTERVAL);
    let mut earliest_poll = Instant::now();
    let mut is_failing = false;
    wanted.mark_changed();
    loop {
        let idle_until = announcer.idle_until(earliest_poll);
        let next_poll = idle_until.map_or(earliest_poll, |until| until.max(earliest_poll));
        tokio::select! {
            changed = wanted.changed() => {
                if changed.is_err() {
                    return;
                }
                // The update removes the announcements for which no socket can be opened.
                let mut feasible = wanted.borrow_and_update().clone();
                let result = sockets.update(&mut feasible);
                if !is_failing && let Err(error) = &result {
                    warn(error);
                }
                is_failing = result.is_err();
                retry.reset();
                announcer.update(&feasible, Instant::now());
                publish(&outcome, announcer.outcome());
            }
            _ = retry.tick(), if is_failing => wanted.mark_changed(),
            frames = sockets.receive() => {
                let frames = frames.inspect_err(|error| tracing::debug!(%error, "cannot receive announcements"));
                for (ifindex, frame) in frames.unwrap_or_default() {
                    if let Some(reply) = announcer.receive(ifindex, &frame, Instant::now()) {
                        sockets.send(ifindex, &reply);
                    }
                }
                // During a flood the socket is always ready, so this task must yield explicitly.
                tokio::task::coop::consume_budget().await;
            }
            () = sleep_until(next_poll.into()), if idle_until.is_some() => {
                let now = Instant::now();
                earliest_poll = now + TICK;
                let unix_time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as u32;
                for (ifindex, frame) in announcer.poll(now, unix_time) {
                    sockets.send(ifindex, &frame);
                }
                if announcer.ran_elections_at(now) {
                    publish(&outcome, announcer.outcome());
                }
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

fn publish(sender: &watch::Sender<Outcome>, outcome: Outcome) {
    sender.send_if_modified(|previous| {
        for vip in outcome.announced.difference(&previous.announced) {
            tracing::info!(%vip, "this node now announces the VIP");
        }
        for vip in previous.announced.difference(&outcome.announced) {
            tracing::info!(%vip, "this node no longer announces the VIP");
        }
        for (vip, conflict) in
            outcome.conflicts.iter().filter(|(vip, _)| !previous.conflicts.contains_key(vip))
        {
            match conflict {
                Conflict::Host(mac) => {
                    tracing::warn!(%vip, mac = format_mac(*mac), "another host on the LAN uses the VIP");
                }
                Conflict::Reserved => tracing::warn!(%vip, "the VIP is a network or broadcast address"),
            }
        }
        let changed = *previous != outcome;
        *previous = outcome;
        changed
    });
}
