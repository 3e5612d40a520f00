//! Runs one caller's packet capture: orders it from the agents, renews it, and streams its packets.

mod events;
mod order;

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use sluice_distribute::{CaptureFeed, Captures};
use sluice_proto::v1::{CaptureEvent, CaptureOrder, CaptureRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at, sleep};
use tonic::Status;

use crate::admin::auth::Principal;
use crate::admin::drop_watch::{REVIEW_EVERY, deposed};
use crate::fleet_status::FleetStatus;
use events::Events;

/// The number of captures that can run or wait at once.
const MAX_CAPTURES: usize = 8;
/// An agent's lease lasts three times as long.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// How often the selected nodes are checked for reasons why they cannot capture.
const CHECK_NODES_EVERY: Duration = Duration::from_secs(1);

pub type CaptureStream = Pin<Box<dyn Stream<Item = Result<CaptureEvent, Status>> + Send>>;

/// # Errors
/// The caller lacks the permission, the request is invalid, or too many captures are running.
pub async fn start(
    captures: &Captures,
    fleet_status: watch::Receiver<Arc<FleetStatus>>,
    principal: Principal,
    request: CaptureRequest,
) -> Result<CaptureStream, Status> {
    principal.require_capture(&request.nodes).await?;
    let fleet = fleet_status.borrow().clone();
    let wanted = request.clone();
    // libpcap's optimizer can take a noticeable time.
    let order = tokio::task::spawn_blocking(move || order::order(&wanted, &fleet)).await;
    let order = order.map_err(|error| Status::internal(error.to_string()))??;

    if captures.orders().len() >= MAX_CAPTURES {
        return Err(Status::resource_exhausted(format!(
            "{MAX_CAPTURES} captures are running: try again later"
        )));
    }
    let feed = captures.feed();
    feed.order(vec![order.clone()]);
    let CaptureRequest { expression, nodes, count, for_ms, .. } = request;
    tracing::info!(id = order.id, user = %principal, ?expression, ?nodes, "capture started");

    let events = Events::new(count);
    let session = Session { captures: captures.clone(), feed, order, fleet_status, principal, events };
    let (sender, mut receiver) = mpsc::channel(1);
    // A task of its own ends the capture on time, even if the caller does not read.
    tokio::spawn(async move {
        let id = session.order.id;
        let ended = session.run(&sender, Duration::from_millis(for_ms.into())).await;
        tracing::info!(id, "capture ended");
        if let Err(status) = ended {
            _ = sender.send(Err(status)).await;
        }
    });
    Ok(Box::pin(futures::stream::poll_fn(move |context| receiver.poll_recv(context))))
}

type Sender = mpsc::Sender<Result<CaptureEvent, Status>>;

struct Session {
    captures: Captures,
    feed: CaptureFeed,
    order: CaptureOrder,
    fleet_status: watch::Receiver<Arc<FleetStatus>>,
    principal: Principal,
    events: Events,
}

impl Session {
    /// Runs until the count or the time is reached, or the caller hangs up.
    async fn run(mut self, sender: &Sender, duration: Duration) -> Result<(), Status> {
        let mut end = pin!(sleep(duration));
        let mut deposed = pin!(deposed(self.fleet_status.clone()));
        let mut renew = interval_at(Instant::now() + RENEW_EVERY, RENEW_EVERY);
        let mut review = interval_at(Instant::now() + REVIEW_EVERY, REVIEW_EVERY);
        let mut check = interval(CHECK_NODES_EVERY);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut unsent = VecDeque::new();
        while !self.events.is_complete() || !unsent.is_empty() {
            tokio::select! {
                biased;
                () = sender.closed() => return Ok(()),
                () = &mut end => break,
                () = &mut deposed => return Err(Status::unavailable("the leader has changed: start the capture again")),
                _ = renew.tick() => self.feed.order(vec![self.order.clone()]),
                _ = review.tick() => self.principal.require_capture(&self.order.nodes).await?,
                Ok(permit) = sender.reserve(), if !unsent.is_empty() => {
                    if let Some(event) = unsent.pop_front() {
                        permit.send(Ok(event));
                    }
                }
                _ = check.tick(), if unsent.is_empty() => {
                    let is_busy = |node: &str| self.captures.assigned_to(node) != Some(self.order.id);
                    unsent.extend(self.events.obstacles(&self.fleet_status.borrow(), &self.order.nodes, is_busy));
                }
                (node, batch) = self.feed.next(), if unsent.is_empty() => {
                    unsent.extend(self.events.of_batch(&self.fleet_status.borrow(), node, batch));
                }
            }
        }
        self.finish(sender, unsent).await;
        Ok(())
    }

    /// Ends the capture on the nodes, and then delivers the batches that a slow caller has not read yet.
    async fn finish(mut self, sender: &Sender, mut unsent: VecDeque<CaptureEvent>) {
        self.feed.order(Vec::new());
        while !self.events.is_complete()
            && let Some((node, batch)) = self.feed.try_next()
        {
            unsent.extend(self.events.of_batch(&self.fleet_status.borrow(), node, batch));
        }
        for event in unsent {
            if sender.send(Ok(event)).await.is_err() {
                return;
            }
        }
    }
}
