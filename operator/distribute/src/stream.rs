//! Serves one agent's stream, from its `Hello` until it closes.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{Stream, TryStreamExt};
use sluice_pki::NodeIdentity;
use sluice_proto::Support;
use sluice_proto::v1::agent_message::Kind as AgentKind;
use sluice_proto::v1::server_message::Kind;
use sluice_proto::v1::{AgentMessage, GoAway, Heartbeat, Hello, SayAgain, ServerMessage, Update};
use sluice_raft::{PlanOrigin, State, TrustedNetworks, Turns};
use sluice_telemetry::{step, traceparent};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;
use tracing::Span;
use tracing::field::display;

use crate::sessions::Session;
use crate::shared::{Shared, admits};
use crate::sync_state::SyncState;
use crate::{AgentEvent, AgentEventKind, fence};

/// A message to an agent. It is boxed, because tokio allocates 32 slots even for a channel of capacity 1.
pub type Answer = Box<Result<ServerMessage, Status>>;
type Outgoing = mpsc::Sender<Answer>;

const SUPERSEDED: &str = "replaced by a newer stream from this node";

/// The reason why a stream closes.
enum End {
    /// The agent closed the stream.
    Closed,
    /// The agent should reconnect, possibly to another replica.
    Redirect(&'static str),
    Refused(Status),
}

/// Pending control messages, which are sent before updates and shards.
#[derive(Default)]
struct PendingControl {
    say_again: bool,
    heartbeat: bool,
    /// The next heartbeat carries the trusted networks.
    trusted_networks: bool,
    check_step: Option<Box<sluice_proto::v1::CheckStep>>,
}

impl PendingControl {
    fn is_due(&self) -> bool {
        self.say_again || self.heartbeat || self.check_step.is_some()
    }

    fn next(&mut self, shared: &Shared, node: &str) -> Option<Kind> {
        if std::mem::take(&mut self.say_again) {
            return Some(Kind::SayAgain(SayAgain {}));
        }
        if let Some(step) = self.check_step.take() {
            return Some(Kind::CheckStep(*step));
        }
        if std::mem::take(&mut self.heartbeat) {
            let turns = shared.state.borrow().blob::<Turns>().unwrap_or_default();
            let granted_turn = Some(turns.0.get(node).copied().unwrap_or(0));
            let mut heartbeat =
                Heartbeat { at: unix_millis(shared.clock), granted_turn, ..Heartbeat::default() };
            if std::mem::take(&mut self.trusted_networks) {
                let TrustedNetworks { version, prefixes } = Arc::unwrap_or_clone(trusted_networks(shared));
                heartbeat.trusted = Some(sluice_proto::v1::TrustedNetworks { version, prefixes });
            }
            return Some(Kind::Heartbeat(heartbeat));
        }
        None
    }
}

fn trusted_networks(shared: &Shared) -> Arc<TrustedNetworks> {
    shared.state.borrow().blob().unwrap_or_default()
}

/// The messages from an agent, or decoding errors.
pub trait AgentMessageStream: Stream<Item = Result<AgentMessage, Status>> + Send + Unpin + 'static {}

impl<S: Stream<Item = Result<AgentMessage, Status>> + Send + Unpin + 'static> AgentMessageStream for S {}

/// An [`AgentMessageStream`] with boxed messages. A task is as large as the largest value that it can hold, and thousands of
/// these tasks are idle.
trait Incoming: Stream<Item = Result<Box<AgentMessage>, Status>> + Send + Unpin {}

impl<S: Stream<Item = Result<Box<AgentMessage>, Status>> + Send + Unpin> Incoming for S {}

pub async fn run(
    shared: Arc<Shared>,
    holder: NodeIdentity,
    incoming: impl AgentMessageStream,
    outgoing: Outgoing,
) {
    let node = &holder.node;
    let mut incoming = incoming.map_ok(Box::new);
    let Err(end) = serve(&shared, &holder, &mut incoming, &outgoing).await;
    let last = match end {
        End::Closed => return,
        End::Redirect(reason) => {
            tracing::debug!(node, reason, "stream redirected");
            let retry_after_ms = shared.limits.retry_after_ms();
            let others = shared.replica.others();
            let go_away = GoAway { reason: reason.into(), retry_after_ms, others };
            message(Kind::GoAway(go_away))
        }
        End::Refused(status) => {
            tracing::warn!(node, reason = status.message(), "stream rejected");
            Box::new(Err(status))
        }
    };
    // If the agent does not read its last message, the connection's keepalive closes it.
    let _ = timeout(shared.limits.drain, outgoing.send(last)).await;
}

async fn serve(
    shared: &Shared,
    holder: &NodeIdentity,
    incoming: &mut impl Incoming,
    outgoing: &Outgoing,
) -> Result<!, End> {
    let node = holder.node.as_str();
    let (session, mut sync, permit) = Box::pin(greet(shared, node, incoming)).await?;
    let ended = exchange_messages(shared, holder, &session, &mut sync, permit, incoming, outgoing).await;
    send_event(shared, node, session.id, AgentEventKind::Disconnected).await?;
    ended
}

/// Admits the agent, reads its `Hello` and checks its epoch.
async fn greet(
    shared: &Shared,
    node: &str,
    incoming: &mut impl Incoming,
) -> Result<(Session, SyncState, OwnedSemaphorePermit), End> {
    // A node occupies at most one place in the admission queue, however many streams it opens.
    let arrival = shared.arrivals.enter(node);
    let (permit, mut hello) = tokio::select! {
        biased;
        () = arrival.superseded.cancelled() => return Err(End::Redirect(SUPERSEDED)),
        arrived = arrive(shared, node, incoming) => arrived?,
    };
    let session = shared.sessions.enter(node);
    if Support::of_agent(&hello.version) == Support::Outdated {
        tracing::warn!(node, version = hello.version, "this agent is too old to get updates: upgrade it");
    }
    let origin = fenced_origin(shared, &hello);
    if let Some(origin) = &origin {
        let is_served = tokio::select! {
            biased;
            () = session.superseded.cancelled() => return Err(End::Redirect(SUPERSEDED)),
            is_served = is_served(shared, node, origin) => is_served,
        };
        if !is_served {
            drop(permit);
            return Err(report_ahead(shared, &session, origin, hello).await);
        }
    }
    // Only a takeover needs them, and a replica holds each `Hello` for as long as its stream.
    if let Some(summary) = &mut hello.enforced {
        summary.belongings = None;
    }
    let sync = SyncState::new(node.to_owned(), shared.cluster_id.clone(), &hello).with_origin(origin);
    send_event(shared, node, session.id, AgentEventKind::Connected(Box::new(hello))).await?;
    Ok((session, sync, permit))
}

/// Returns the origin of the plan that an update would replace, if there is one.
fn fenced_origin(shared: &Shared, hello: &Hello) -> Option<PlanOrigin> {
    // An outdated agent gets no update. Its plan is judged after its upgrade.
    if Support::of_agent(&hello.version) == Support::Outdated {
        return None;
    }
    // A takeover also considers a plan that the node runs and its agent cannot verify.
    match shared.limits.takeover {
        Some(_) => fence::running_origin(hello),
        None => fence::verified_origin(hello),
    }
}

/// Tells the leader of a node whose plan this store did not issue, and gives the leader a moment to admit it.
async fn report_ahead(shared: &Shared, session: &Session, origin: &PlanOrigin, hello: Hello) -> End {
    if origin.cluster_id == shared.cluster_id && !shared.replica.decides() {
        return End::Redirect("this replica has not caught up");
    }
    let node = hello.node.clone();
    let event = AgentEventKind::Ahead { epoch: origin.epoch, hello: Box::new(hello) };
    if let Err(end) = send_event(shared, &node, session.id, event).await {
        return end;
    }
    let fix = match shared.limits.takeover {
        Some(limit) if is_served_within(shared, &node, origin, limit).await => {
            return End::Redirect("the operator has taken over");
        }
        Some(_) => "`kubectl sluice status` lists what the node would lose",
        None => "its volume was lost or is an old copy; restore it, or run `kubectl sluice recover`",
    };
    End::Refused(Status::failed_precondition(format!(
        "the node enforces epoch {} of cluster {:?}, but this store is at {} of {:?}: {fix}",
        origin.epoch,
        origin.cluster_id,
        shared.state.borrow().epoch,
        shared.cluster_id
    )))
}

/// Waits for an admission permit and the first message.
async fn arrive(
    shared: &Shared,
    node: &str,
    incoming: &mut impl Incoming,
) -> Result<(OwnedSemaphorePermit, Hello), End> {
    let admission = timeout(shared.limits.turn, shared.admission.clone().acquire_owned());
    let permit = tokio::select! {
        acquired = admission => acquired.ok().and_then(Result::ok).ok_or(End::Redirect("too many agents are connecting; retry later"))?,
        () = shared.drain.cancelled() => return Err(End::Redirect("the operator is restarting")),
    };
    Ok((permit, hello(shared, node, incoming).await?))
}

/// Checks the origin of the node's plan. A follower first waits a short time for its own state to catch up.
async fn is_served(shared: &Shared, node: &str, origin: &PlanOrigin) -> bool {
    if fence::may_serve(node, origin, &shared.state.borrow(), &shared.cluster_id) {
        return true;
    }
    if shared.replica.decides() || origin.cluster_id != shared.cluster_id {
        return false;
    }
    is_served_within(shared, node, origin, shared.limits.catch_up).await
}

async fn is_served_within(shared: &Shared, node: &str, origin: &PlanOrigin, limit: Duration) -> bool {
    let mut state = shared.state.clone();
    let may_serve = |state: &Arc<State>| fence::may_serve(node, origin, state, &shared.cluster_id);
    matches!(timeout(limit, state.wait_for(may_serve)).await, Ok(Ok(_)))
}

/// Reads the first message, which must be a `Hello` for the certificate's node.
async fn hello(shared: &Shared, node: &str, incoming: &mut impl Incoming) -> Result<Hello, End> {
    let first = timeout(shared.limits.hello, incoming.try_next()).await;
    let first = first.map_err(|_| End::Refused(Status::deadline_exceeded("timed out waiting for Hello")))?;
    let Some(message) = first.map_err(End::Refused)? else { return Err(End::Closed) };
    let Some(AgentKind::Hello(hello)) = message.kind else {
        return Err(End::Refused(Status::invalid_argument("the first message must be Hello")));
    };
    if hello.node != node {
        let reason = format!("the certificate is for node {node:?}, the Hello is for {:?}", hello.node);
        return Err(End::Refused(Status::permission_denied(reason)));
    }
    Ok(hello)
}

/// Sends updates and handles the agent's messages until the stream ends.
async fn exchange_messages(
    shared: &Shared,
    holder: &NodeIdentity,
    session: &Session,
    sync: &mut SyncState,
    joining: OwnedSemaphorePermit,
    incoming: &mut impl Incoming,
    outgoing: &Outgoing,
) -> Result<!, End> {
    let node = holder.node.as_str();
    let mut joining = Some(joining);
    let mut state = shared.state.clone();
    let age = sleep_until(Instant::now() + shared.limits.jittered_age());
    // Create this future once, because registering and dropping it takes a lock that all streams share.
    let drain = shared.drain.cancelled();
    tokio::pin!(age, drain);
    let mut answer_due = Instant::now();
    let mut sample_lease = shared.drops.sample_lease(node);
    let mut capture = shared.captures.lessor();
    let mut mailbox = shared.check_steps.mailbox(node);
    let mut again = shared.again.clone();
    again.mark_unchanged();
    let mut control = PendingControl::default();
    // The span of the update in flight.
    let mut sending = Span::none();
    loop {
        let signer = shared.signers.of(&state.borrow_and_update());
        admits(&state.borrow(), holder).map_err(End::Refused)?;
        if !sync.may_serve(&state.borrow()) {
            return Err(End::Redirect("the store no longer knows the node's plan"));
        }
        sync.set_time(unix_millis(shared.clock));
        // A new store briefly has no signing key.
        let due = signer.as_ref().is_some_and(|signer| sync.poll_due(&state.borrow(), signer));
        if !due {
            // The first update has been sent or none is due, so admit the next agent.
            drop(joining.take());
        }
        tokio::select! {
            biased;
            () = &mut drain => return Err(End::Redirect("the operator is restarting")),
            () = session.superseded.cancelled() => return Err(End::Redirect(SUPERSEDED)),
            received = incoming.try_next() => {
                // Boxed, so that this future does not enlarge the idle task.
                Box::pin(on_message(shared, node, session, sync, received, &mut control)).await?;
                if !sync.waits_for_answer() {
                    // The update is complete, so its span ends.
                    drop(std::mem::replace(&mut sending, Span::none()));
                }
            }
            Ok(()) = again.changed() => control.say_again = true,
            () = capture.changed(node) => {}
            Some(step) = mailbox.steps.recv(), if control.check_step.is_none() => control.check_step = Some(step),
            room = outgoing.reserve(), if due || control.is_due() || capture.is_due() || sync.owes_shards() => {
                let room = room.map_err(|_| End::Closed)?;
                if let Some(kind) = control.next(shared, node).or_else(|| capture.next(node).map(Kind::Capture)) {
                    room.send(message(kind));
                    continue;
                }
                let next = match (sync.shards(), &signer) {
                    (Some(shards), _) => Some(Kind::Shards(shards)),
                    (None, Some(signer)) => match sync.next(&state.borrow_and_update(), signer) {
                        Some(Kind::Update(mut update)) => {
                            sync.use_deltas(&mut update, &shared.changes.borrow());
                            sending = start_trace(node, &mut update);
                            Some(Kind::Update(update))
                        }
                        other => other,
                    },
                    (None, None) => None,
                };
                if let Some(next) = next {
                    answer_due = Instant::now() + shared.limits.verdict;
                    room.send(message(next));
                }
            }
            changed = state.changed() => changed.map_err(|_| End::Redirect("the operator is shutting down"))?,
            () = sleep_until(answer_due), if sync.waits_for_answer() => {
                return Err(End::Redirect("timed out waiting for the agent's acknowledgement"));
            }
            request = sample_lease.due() => match outgoing.try_reserve() {
                Ok(room) => {
                    room.send(message(Kind::Sample(request)));
                    sample_lease.record_sent(request);
                }
                Err(_) => sample_lease.postpone(),
            },
            () = &mut age => return Err(End::Redirect("the stream reached its maximum age")),
        }
    }
}

/// Starts the trace span that lasts until the agent answers the update. The agent's spans become its children.
fn start_trace(node: &str, update: &mut Update) -> Span {
    let span = step("send", &update.traces);
    span.record("node", node);
    span.record("epoch", display(update.epoch.map_or_default(fence::from_wire)));
    // If this replica does not trace, the agent's spans stay children of the edit's span.
    if let Some(parent) = traceparent(&span) {
        update.traces = vec![parent];
    }
    span
}

async fn on_message(
    shared: &Shared,
    node: &str,
    session: &Session,
    sync: &mut SyncState,
    received: Result<Option<Box<AgentMessage>>, Status>,
    control: &mut PendingControl,
) -> Result<(), End> {
    let Some(received) = received.map_err(End::Refused)? else { return Err(End::Closed) };
    match received.kind {
        Some(AgentKind::Verdicts(verdicts)) => {
            sync.on_results(&verdicts);
            send_event(shared, node, session.id, AgentEventKind::Verdicts(verdicts)).await
        }
        Some(AgentKind::Want(want)) => {
            sync.on_want(&want);
            Ok(())
        }
        Some(AgentKind::Have(have)) => {
            sync.on_have(&have);
            Ok(())
        }
        Some(AgentKind::Report(report)) => {
            send_event(shared, node, session.id, AgentEventKind::Report(Box::new(report))).await
        }
        Some(AgentKind::Samples(samples)) => {
            shared.drops.publish(node, samples);
            Ok(())
        }
        Some(AgentKind::Flows(batch)) => {
            shared.flows.publish(node, batch);
            Ok(())
        }
        Some(AgentKind::Captured(batch)) => {
            shared.captures.publish(node, batch);
            Ok(())
        }
        Some(AgentKind::Observed(observation)) => {
            shared.check_steps.publish(node, observation);
            Ok(())
        }
        Some(AgentKind::Hello(_)) => {
            Err(End::Refused(Status::invalid_argument("duplicate Hello on one stream")))
        }
        Some(AgentKind::Heartbeat(heartbeat)) => {
            control.heartbeat = shared.replica.has_leader();
            control.trusted_networks =
                heartbeat.trusted_version.is_some_and(|version| version != trusted_networks(shared).version);
            Ok(())
        }
        // Ignore message kinds from newer agents.
        None => Ok(()),
    }
}

/// Sends an event. A slow consumer causes backpressure on the streams instead of a growing queue.
async fn send_event(shared: &Shared, node: &str, session: u64, kind: AgentEventKind) -> Result<(), End> {
    let event = AgentEvent { node: node.to_owned(), session, kind };
    shared.events.send(event).await.map_err(|_| End::Redirect("the operator is shutting down"))
}

fn message(kind: Kind) -> Answer {
    Box::new(Ok(ServerMessage { kind: Some(kind) }))
}

fn unix_millis(clock: fn() -> SystemTime) -> i64 {
    let now = clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc_codec::Messages;

    fn size<A, B, C, F>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    /// A replica has one such task per agent. Message contents are allocated separately.
    #[test]
    fn idle_stream_task_is_small() {
        let task = |shared, holder, received: Messages| run(shared, holder, received, mpsc::channel(1).0);
        let bytes = size(task);
        assert!(bytes <= 2_560, "{bytes}");
    }
}
