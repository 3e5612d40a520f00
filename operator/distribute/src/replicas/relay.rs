//! Relays the reports, samples and captured packets of this replica's agents to the leader.

use std::time::Duration;

use futures::StreamExt;
use sluice_proto::v1::relayed::Kind;
use sluice_proto::v1::{Addressee, Ahead, CaptureBatch, Gone, Refused, Relayed};
use sluice_raft::Raft;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tonic::Status;

use crate::event::NO_SESSION;
use crate::replicas::samples::{Wanted, Watched};
use crate::replicas::{AgentEventRouter, RelayTransport};
use crate::{AgentEvent, AgentEventKind, Captures, CheckSteps, Drops, Flows};

const QUEUE_CAPACITY: usize = 256;
/// Captured packets are discarded while more messages than this are queued, so that they do not delay agents' reports.
const CAPTURE_BACKLOG: usize = 32;
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

/// Relays to the current leader, unless that is this replica, for as long as it is polled.
pub async fn relay(
    raft: &Raft,
    transport: &dyn RelayTransport,
    router: &AgentEventRouter,
    drops: &Drops,
    flows: &Flows,
    captures: &Captures,
    check_steps: &CheckSteps,
) -> ! {
    loop {
        let ended = tokio::select! {
            biased;
            ended = run_stream(raft, transport, router, drops, flows, captures, check_steps) => ended,
            () = raft.leader_changed() => continue,
        };
        if let Err(status) = ended {
            tracing::debug!(reason = status.message(), "the relay to the leader has closed");
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// Runs one relay stream until it ends.
async fn run_stream(
    raft: &Raft,
    transport: &dyn RelayTransport,
    router: &AgentEventRouter,
    drops: &Drops,
    flows: &Flows,
    captures: &Captures,
    check_steps: &CheckSteps,
) -> Result<(), Status> {
    // A leader receives its own agents' events directly.
    let Some((leader_identity, leader)) = raft.leader().filter(|(leader, _)| leader != raft.identity())
    else {
        return Ok(());
    };
    let (outgoing, queue) = mpsc::channel(QUEUE_CAPACITY);
    let to = Addressee { cluster_id: leader_identity.cluster_id, node_id: leader_identity.node_id };
    let first = Relayed { kind: Some(Kind::To(to)), ..Relayed::default() };
    outgoing.try_send(first).expect("an empty queue has room");
    let mut orders = transport.relay(&leader, queue).await?;
    tracing::info!(leader, "relaying agent reports to the leader");
    let (subscriber, mut events) = mpsc::channel(1);
    let _listening = router.listen(subscriber);
    let (watched, wanted) = watch::channel(Wanted::default());
    let mut samples = Watched::new(drops.clone(), wanted);
    let mut flows = flows.subscribe();
    let mut captured = captures.feed();
    let mut observations = check_steps.observations();
    loop {
        let next = tokio::select! {
            biased;
            order = orders.next() => match order.transpose()? {
                Some(order) => {
                    // Captures repeat the order, and new watchers would miss samples.
                    let new = Wanted { nodes: order.watched.into_iter().collect(), traffic: order.watches_traffic };
                    if *watched.borrow() != new {
                        watched.send_replace(new);
                    }
                    captured.order(order.captures);
                    if let Some(step) = order.check_step {
                        check_steps.deliver(step);
                    }
                    continue;
                }
                None => return Ok(()),
            },
            event = events.recv() => match event {
                Some(event) => to_wire(event),
                None => return Ok(()),
            },
            observed = observations.recv() => match observed.as_deref().cloned() {
                Ok((node, observation)) => Relayed { node, session: NO_SESSION, kind: Some(Kind::Observed(observation)) },
                Err(_) => continue,
            },
            (node, batch) = samples.next() => Relayed { node, session: NO_SESSION, kind: Some(Kind::Samples(batch)) },
            received = flows.recv() => match received {
                Ok(flows) => {
                    Relayed { node: flows.sender.clone(), session: NO_SESSION, kind: Some(Kind::Flows(flows.batch.clone())) }
                }
                Err(error) => {
                    tracing::debug!(%error, "flow samples were not relayed to the leader");
                    continue;
                }
            },
            (node, batch) = captured.next() => of_capture(&outgoing, node, batch),
        };
        if outgoing.send(next).await.is_err() {
            return Ok(());
        }
    }
}

/// Keeps only the batch's totals while the relay is congested. The leader then counts its packets as lost.
fn of_capture(outgoing: &mpsc::Sender<Relayed>, node: String, batch: CaptureBatch) -> Relayed {
    let is_congested = outgoing.max_capacity() - outgoing.capacity() > CAPTURE_BACKLOG;
    let batch = if is_congested { crate::without_packets(batch) } else { batch };
    Relayed { node, session: NO_SESSION, kind: Some(Kind::Captured(batch)) }
}

fn to_wire(event: AgentEvent) -> Relayed {
    let AgentEvent { node, session, kind } = event;
    let kind = match kind {
        AgentEventKind::Connected(hello) => Kind::Connected(*hello),
        AgentEventKind::Disconnected => Kind::Disconnected(Gone {}),
        AgentEventKind::Ahead { epoch, hello } => {
            Kind::Ahead(Ahead { epoch: Some(epoch.into()), hello: Some(*hello) })
        }
        AgentEventKind::Verdicts(verdicts) => Kind::Verdicts(verdicts),
        AgentEventKind::Report(report) => Kind::Report(*report),
        AgentEventKind::Refused => Kind::Refused(Refused {}),
    };
    Relayed { node, session, kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;
    use futures::future::BoxFuture;
    use sluice_proto::v1::RelayOrder;
    use sluice_raft::{Bytes, Options, Peers, Transport, Unreachable, bootstrap_or_join};
    use tokio::time::timeout;

    use super::*;
    use crate::replicas::relay_transport::Orders;

    /// A transport that reports the address of each relay that is opened.
    struct Called(mpsc::Sender<String>);

    impl RelayTransport for Called {
        fn relay(
            &self,
            leader: &str,
            _: mpsc::Receiver<Relayed>,
        ) -> BoxFuture<'static, Result<Orders, Status>> {
            self.0.try_send(leader.to_owned()).expect("room for every call");
            async { Ok(futures::stream::pending::<Result<RelayOrder, Status>>().boxed()) }.boxed()
        }
    }

    impl Transport for Called {
        fn call(&self, _: &str, _: Bytes) -> BoxFuture<'static, Result<Bytes, Unreachable>> {
            async { Err(Unreachable("nobody is there".to_owned())) }.boxed()
        }
    }

    #[test]
    fn a_congested_relay_counts_captured_packets_instead_of_queueing_them() {
        let (outgoing, _queue) = mpsc::channel(QUEUE_CAPACITY);
        let batch =
            CaptureBatch { sent_before: 10, packets: vec![Default::default(); 3], ..Default::default() };
        let relayed = std::iter::repeat_with(|| {
            let message = of_capture(&outgoing, "a".into(), batch.clone());
            outgoing.try_send(message.clone()).expect("room in the queue");
            let Some(Kind::Captured(batch)) = message.kind else { panic!("{message:?}") };
            (batch.sent_before, batch.packets.len())
        });
        let relayed: Vec<_> = relayed.take(CAPTURE_BACKLOG + 2).collect();
        assert_eq!(relayed[CAPTURE_BACKLOG..], [(10, 3), (13, 0)]);
    }

    /// The leader receives its agents' events directly. If it also relayed them, the end of the relay would invalidate them.
    #[tokio::test]
    async fn leader_does_not_relay_to_itself() {
        let (dir, (calls, mut called)) = (tempfile::tempdir().expect("a directory"), mpsc::channel(8));
        let transport = Arc::new(Called(calls.clone()));
        let peers = Peers { own: "a".to_owned(), all: vec!["a".to_owned()], transport };
        bootstrap_or_join(dir.path(), &peers).await.expect("a store");
        let options = Options { peers: Some(peers), ..Options::new(|reason| panic!("{reason}")) };
        let raft = Raft::open(dir.path(), options).await.expect("opened");
        drop(raft.lead().await.expect("it leads"));
        assert!(raft.leader().is_some_and(|(leader, _)| leader == *raft.identity()));
        let router = AgentEventRouter::open(mpsc::channel(1).1, watch::Sender::default());
        let transport = Called(calls);
        let drops = Drops::default();
        let flows = Flows::default();
        let captures = Captures::default();
        let check_steps = CheckSteps::default();
        let relayed = relay(&raft, &transport, &router, &drops, &flows, &captures, &check_steps);
        assert!(timeout(10 * RECONNECT_DELAY, relayed).await.is_err(), "it goes on");
        assert_eq!(called.try_recv().ok(), None);
        raft.shutdown().await;
    }
}
