//! Watches for network changes. A multicast notification triggers a dump, which is compared with the previous
//! one.
//!
//! Dumps are cheap, and stay correct if the socket has dropped notifications. Attaching or detaching an XDP
//! program through a bpf_link sends no notification, so a timer also dumps the links.

use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc::UnboundedReceiver;
use netlink_packet_route::RouteNetlinkMessage;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::{NetlinkMessage, NetlinkPayload};
use rtnetlink::sys::SocketAddr;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::nexthops::{self, Notifications};
use crate::uplinks::has_default_prefix;
use crate::{Event, NetdevError, Netlink, Snapshot, VipRoute};

/// Notifications come in bursts; a new interface causes ten. A pause of this length ends a batch.
const SETTLE: Duration = Duration::from_millis(20);
const MAX_BATCH_TIME: Duration = Duration::from_millis(100);
/// The polling interval, which limits the time to notice a detached program.
const RECHECK: Duration = Duration::from_millis(500);

const GROUPS: [MulticastGroup; 6] = [
    MulticastGroup::Link,
    MulticastGroup::Ipv4Ifaddr,
    MulticastGroup::Ipv6Ifaddr,
    MulticastGroup::Ipv4Route,
    MulticastGroup::Ipv6Route,
    MulticastGroup::Neigh,
];

/// A batch of events and the resulting state.
#[derive(Clone, Debug)]
pub struct Changes {
    pub events: Vec<Event>,
    pub now: Snapshot,
}

/// Watches for changes until the receiver is dropped.
///
/// # Guarantees
/// Every lasting difference from the returned snapshot is reported within half a second.
///
/// # Errors
/// The sockets cannot be opened, or the first dump fails.
pub async fn watch() -> Result<(Snapshot, mpsc::Receiver<Changes>), NetdevError> {
    let (connection, _, messages) = rtnetlink::new_multicast_connection(&GROUPS)?;
    let connection = tokio::spawn(connection).abort_handle();
    let (nexthop_task, nexthops) = nexthops::subscribe()?;
    let netlink = Netlink::open()?;
    let first = netlink.snapshot().await?;
    let (sender, receiver) = mpsc::channel(16);
    let state = first.clone();
    tokio::spawn(async move {
        follow(netlink, messages, nexthops, state, sender).await;
        nexthop_task.abort();
        connection.abort();
    });
    Ok((first, receiver))
}

type Messages = UnboundedReceiver<(NetlinkMessage<RouteNetlinkMessage>, SocketAddr)>;

async fn follow(
    netlink: Netlink,
    mut messages: Messages,
    mut nexthops: Notifications,
    mut state: Snapshot,
    sender: mpsc::Sender<Changes>,
) {
    let mut recheck = interval(RECHECK);
    recheck.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut touched = Touched::default();
    loop {
        tokio::select! {
            message = messages.next() => match message {
                Some((first, _)) => {
                    touched.add(&first);
                    settle(&mut messages, &mut touched).await;
                }
                None => return,
            },
            Some(_) = nexthops.next() => {
                // A routing daemon changes many nexthops at once; one dump covers them all.
                let end = Instant::now() + MAX_BATCH_TIME;
                while let Ok(Some(_)) = timeout_at(end, nexthops.next()).await {}
                (touched.default_routes, touched.paths) = (true, true);
            }
            _ = recheck.tick() => touched.links = true,
            () = sender.closed() => return,
        }
        let now = match look(&netlink, &state, touched).await {
            Ok(now) => now,
            Err(error) => {
                // An interface may have been removed during the dump. The next tick retries.
                tracing::debug!(%error, "cannot read the interfaces");
                continue;
            }
        };
        let mut events = now.since(&state);
        if touched.paths {
            events.push(Event::PathsChanged);
        }
        touched = Touched::default();
        state = now.clone();
        if !events.is_empty() && sender.send(Changes { events, now }).await.is_err() {
            return;
        }
    }
}

/// Dumps only the state that may have changed. On a router, neighbours and routes change constantly and the
/// routing table is large.
async fn look(netlink: &Netlink, before: &Snapshot, touched: Touched) -> Result<Snapshot, NetdevError> {
    match touched {
        Touched { default_routes: true, .. } => netlink.snapshot().await,
        Touched { links: true, .. } => netlink.snapshot_with(before.default_routes.clone()).await,
        _ => Ok(before.clone()),
    }
}

/// Collects further notifications until they pause or the batch times out.
async fn settle(messages: &mut Messages, touched: &mut Touched) {
    let end = Instant::now() + MAX_BATCH_TIME;
    while let Ok(Some((message, _))) = timeout_at(end.min(Instant::now() + SETTLE), messages.next()).await {
        touched.add(&message);
    }
}

/// The kinds of state that a batch of notifications affects.
#[derive(Clone, Copy, Default)]
struct Touched {
    links: bool,
    default_routes: bool,
    /// Next hops may have changed.
    paths: bool,
}

impl Touched {
    fn add(&mut self, message: &NetlinkMessage<RouteNetlinkMessage>) {
        use RouteNetlinkMessage::{DelNeighbour, DelRoute, NewNeighbour, NewRoute};
        match &message.payload {
            // The routes of VIPs do not affect forwarding.
            NetlinkPayload::InnerMessage(NewRoute(route) | DelRoute(route))
                if VipRoute::parse(route).is_some() => {}
            NetlinkPayload::InnerMessage(NewRoute(route) | DelRoute(route)) => {
                self.paths = true;
                self.default_routes |= has_default_prefix(route);
            }
            NetlinkPayload::InnerMessage(NewNeighbour(_) | DelNeighbour(_)) => self.paths = true,
            // A link or address change can remove routes without a notification. After a socket overrun,
            // anything may have changed.
            _ => *self = Touched { links: true, default_routes: true, paths: true },
        }
    }
}
