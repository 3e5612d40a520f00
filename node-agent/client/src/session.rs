//! Runs one stream to an operator, from the `Hello` message until the stream closes.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};
use prost::Message;
use sluice_plan::{Hash, Schema, Sections};
use sluice_proto::v1::agent_message::Kind as Out;
use sluice_proto::v1::distribution_client::DistributionClient;
use sluice_proto::v1::server_message::Kind as In;
use sluice_proto::v1::{self, AgentMessage, ServerMessage};
use sluice_seal::TrustAnchors;
use sluice_telemetry::step;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::heartbeat::until_next;
use crate::report_deltas::Deltas;
use crate::shard_fetch::{self, Open, ShardFetch, Shards};
use crate::verify::{UpdateError, UpdateVerifier};
use crate::{ClientChannels, ClientError, Config};

/// The reason why a stream closed without an error.
#[derive(Debug)]
pub(crate) enum CloseReason {
    GoAway(v1::GoAway),
    /// Shards that did not fit on the disk fit now. A new stream delivers the update again.
    DiskSpaceFreed,
    /// The operator does not know the node's versions and did not ask for them, as older releases do not.
    VersionsUnknown,
}

/// The size limit of a received message. A plan is far smaller, but can exceed tonic's default of 4 MiB.
const LARGEST_MESSAGE: usize = 256 << 20;
/// The capacity of the only outgoing queue, in messages.
const OUTGOING: usize = 4;

pub(crate) struct Session<'a> {
    pub config: &'a Config,
    pub channels: &'a mut ClientChannels,
    /// Set when the first message from the operator arrives.
    pub heard: &'a mut bool,
    outgoing: mpsc::Sender<AgentMessage>,
    trust: TrustAnchors,
    /// The latest certificate of the key that signs this stream's updates.
    signer: Vec<u8>,
    deltas: Deltas,
    /// The nonce of the last update that was passed to the engine. Results with another nonce do not answer it.
    nonce: u64,
    /// There is unreported telemetry.
    pending: bool,
    /// The drop samples that were discarded since the last batch was sent.
    lost_samples: u64,
    /// The operator knows the node's resource versions.
    versions_sent: bool,
    /// The update whose shards are being fetched.
    fetching: Option<(Open, v1::Update)>,
    /// The shards of the last update that could not be stored, if storing failed.
    unsaved_shards: Option<Shards>,
}

impl<'a> Session<'a> {
    /// Runs until the stream closes. If `names` is true, the `Hello` lists the node's resource versions. Otherwise the operator
    /// asks for them if necessary.
    pub async fn run(
        channel: Channel,
        trust: TrustAnchors,
        config: &'a Config,
        channels: &'a mut ClientChannels,
        heard: &'a mut bool,
        names: bool,
    ) -> Result<CloseReason, ClientError> {
        let (outgoing, queue) = mpsc::channel(OUTGOING);
        let hello = v1::Hello {
            have: if names { have(channels) } else { HashMap::new() },
            ..hello(config, channels)
        };
        let versions_sent = names || channels.applied.borrow().resources.is_empty();
        let signer = channels.applied.borrow().signer.clone();
        let deltas = Deltas::after_hello(hello.facts.clone().unwrap_or_default());
        let mut session = Session {
            config,
            channels,
            heard,
            outgoing,
            trust,
            signer,
            deltas,
            nonce: 0,
            pending: false,
            lost_samples: 0,
            versions_sent,
            fetching: None,
            unsaved_shards: None,
        };
        session.send(Out::Hello(hello)).await?;
        session.channels.verdicts.mark_changed();
        session.channels.telemetry.mark_changed();
        while session.channels.samples.try_recv().is_ok() {}
        while session.channels.flows.try_recv().is_ok() {}
        let mut client = DistributionClient::new(channel).max_decoding_message_size(LARGEST_MESSAGE);
        let stream = client.sync(ReceiverStream::new(queue)).await.map_err(ClientError::Stream)?;
        session.follow(stream.into_inner()).await
    }

    async fn follow(
        &mut self,
        mut incoming: tonic::Streaming<ServerMessage>,
    ) -> Result<CloseReason, ClientError> {
        let mut report = ticks(self.config.intervals.report);
        let mut beat = (Instant::now(), now_ms());
        // Randomize the first heartbeat, so that agents that reconnect together use different slots.
        let mut part = rand::random::<f32>();
        let outgoing = self.outgoing.clone();
        loop {
            let next_beat = beat.0 + until_next(self.heartbeat_interval().mul_f32(part), beat.1);
            tokio::select! {
                message = incoming.message() => {
                    let message = message.map_err(ClientError::Stream)?.ok_or(ClientError::Closed)?;
                    *self.heard = true;
                    self.channels.received.fetch_add(message.encoded_len() as u64, Ordering::Relaxed);
                    match message.kind {
                        Some(In::Update(update)) => {
                            if let Some(ending) = self.update(update).await? {
                                return Ok(ending);
                            }
                        }
                        Some(In::AskHave(_)) => {
                            self.versions_sent = true;
                            self.send(Out::Have(v1::Have { resources: have(self.channels) })).await?;
                        }
                        Some(In::Sample(request)) => _ = self.channels.sampling.send_replace(request),
                        Some(In::Capture(lease)) => _ = self.channels.capture.send_replace(lease),
                        Some(In::CheckStep(step)) => _ = self.channels.check_steps.try_send(step),
                        Some(In::Shards(shards)) => self.shards(shards).await?,
                        Some(In::SayAgain(_)) => self.resync(),
                        Some(In::GoAway(go_away)) => return Ok(CloseReason::GoAway(go_away)),
                        Some(In::Heartbeat(heartbeat)) => {
                            self.channels.granted_turn.send_replace(heartbeat.granted_turn);
                            self.channels.last_heartbeat.send_replace(Instant::now());
                        }
                        None => {}
                    }
                }
                changed = self.channels.verdicts.changed() => {
                    changed.map_err(|_| ClientError::Ended)?;
                    self.verdicts().await?;
                }
                changed = self.channels.telemetry.changed() => {
                    changed.map_err(|_| ClientError::Ended)?;
                    self.pending = true;
                    // Report at once, because a failed backend keeps receiving connections until the operator knows.
                    let urgent = self.deltas.is_urgent(&self.channels.telemetry.borrow_and_update());
                    if urgent {
                        self.report().await?;
                    }
                }
                Some(batch) = self.channels.samples.recv() => self.samples(batch),
                Some(observed) = self.channels.observations.recv() => self.send(Out::Observed(observed)).await?,
                // A batch waits for room without holding up the loop. Meanwhile the sampler counts what it cannot queue.
                Some((batch, room)) = next_batch(&mut self.channels.flows, &outgoing) => {
                    let message = AgentMessage { kind: Some(Out::Flows(batch)) };
                    self.count_sent(message.encoded_len());
                    room.send(message);
                }
                Some((batch, room)) = next_batch(&mut self.channels.captured, &outgoing) => {
                    let message = AgentMessage { kind: Some(Out::Captured(batch)) };
                    self.count_sent(message.encoded_len());
                    room.send(message);
                }
                _ = report.tick(), if self.pending => self.report().await?,
                () = sleep_until(next_beat) => {
                    (beat, part) = ((Instant::now(), now_ms()), 1.0);
                    self.send(Out::Heartbeat(v1::Heartbeat { at: now_ms(), granted_turn: None })).await?;
                    if self.disk_space_freed().await {
                        return Ok(CloseReason::DiskSpaceFreed);
                    }
                }
            }
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        let waits = self.unsaved_shards.is_some() || self.channels.applied.borrow().awaits_confirmation;
        if waits { self.config.intervals.waiting } else { self.config.intervals.heartbeat }
    }

    /// Resends the node's whole state, for a new leader.
    fn resync(&mut self) {
        self.deltas = Deltas::default();
        self.channels.verdicts.mark_changed();
        self.channels.telemetry.mark_changed();
    }

    async fn update(&mut self, update: v1::Update) -> Result<Option<CloseReason>, ClientError> {
        let applied = self.channels.applied.borrow().clone();
        if !update.signer.is_empty() {
            self.signer.clone_from(&update.signer);
        }
        let (node, now) = (&self.config.node, SystemTime::now());
        let verifier = UpdateVerifier { node, trust: &self.trust, signer: &self.signer, now };
        let verified = step("verify", &update.traces).in_scope(|| verifier.verify(&update, &applied));
        let fetch = match verified {
            Ok(verified) => match ShardFetch::begin(verified, &update, &self.channels.shards).await {
                Err(UpdateError::Unfollowed { key }) => {
                    return self.ask_for_all_of(&key).await.map(|()| None);
                }
                begun => begun,
            },
            Err(UpdateError::FleetHash) if !self.versions_sent => {
                return Ok(Some(CloseReason::VersionsUnknown));
            }
            Err(refusal) => Err(refusal),
        };
        self.unsaved_shards = matches!(fetch, Err(UpdateError::NotPersisted(_))).then(Shards::new);
        self.advance(fetch, update).await.map(|()| None)
    }

    /// Requests a full copy of a resource whose stored version is missing, so that no delta can be applied to it.
    async fn ask_for_all_of(&self, key: &str) -> Result<(), ClientError> {
        tracing::warn!(key, "the active plan is not on disk; requesting a full update");
        let mut resources = have(self.channels);
        // Report an unknown hash instead of omitting the key. Without the key, the operator would never remove the resource.
        resources.insert(key.to_owned(), Hash::default().0.to_vec());
        self.send(Out::Have(v1::Have { resources })).await
    }

    async fn shards(&mut self, shards: v1::Shards) -> Result<(), ClientError> {
        // Ignore late shards of an update that has been rejected.
        let Some((mut open, update)) = self.fetching.take() else { return Ok(()) };
        let fetch = match open.take(shards) {
            Ok(taken) => self.persist(taken).await.map(|()| open.settle()),
            Err(refusal) => Err(refusal),
        };
        self.advance(fetch, update).await
    }

    async fn persist(&mut self, shards: Shards) -> Result<(), UpdateError> {
        let kept = shard_fetch::keep(shards.clone(), &self.channels.shards).await;
        self.unsaved_shards = kept.is_err().then_some(shards);
        kept
    }

    /// Retries storing the shards that did not fit on the disk. Returns true if that succeeds.
    async fn disk_space_freed(&mut self) -> bool {
        match self.unsaved_shards.take() {
            Some(shards) => self.persist(shards).await.is_ok(),
            None => false,
        }
    }

    /// Passes an update to the engine once its shards are stored. Until then, requests the missing shards.
    async fn advance(
        &mut self,
        fetch: Result<ShardFetch, UpdateError>,
        update: v1::Update,
    ) -> Result<(), ClientError> {
        match fetch {
            Ok(ShardFetch::Done(verified)) => {
                self.nonce = update.nonce;
                self.channels.updates.send(verified).await.map_err(|_| ClientError::Ended)
            }
            Ok(ShardFetch::Open(mut open)) => {
                if let Some(hashes) = open.ask() {
                    self.send(Out::Want(v1::Want { nonce: update.nonce, hashes })).await?;
                }
                self.fetching = Some((open, update));
                Ok(())
            }
            Err(refusal) => {
                tracing::warn!(reason = refusal.reason(), "update rejected: {refusal}");
                let applied = self.channels.applied.borrow().clone();
                self.send(Out::Verdicts(refusal.verdicts(&update, &applied))).await
            }
        }
    }

    async fn verdicts(&mut self) -> Result<(), ClientError> {
        let mut verdicts = self.channels.verdicts.borrow_and_update().clone();
        if verdicts.resources.is_empty() {
            return Ok(());
        }
        // A result for another stream's update must not look like an answer on this stream.
        if verdicts.nonce != self.nonce {
            verdicts.nonce = 0;
        }
        self.send(Out::Verdicts(verdicts)).await
    }

    async fn report(&mut self) -> Result<(), ClientError> {
        self.pending = false;
        let report = self.deltas.report(&self.channels.telemetry.borrow_and_update());
        match report {
            Some(report) => self.send(Out::Report(report)).await,
            None => Ok(()),
        }
    }

    /// Sends drop samples without waiting. They are discarded if the queue is full, so that they never delay reports.
    fn samples(&mut self, mut batch: v1::SampleBatch) {
        batch.lost += self.lost_samples;
        let (number, lost) = (batch.samples.len() as u64, batch.lost);
        let message = AgentMessage { kind: Some(Out::Samples(batch)) };
        let bytes = message.encoded_len();
        let sent = self.outgoing.try_send(message);
        self.count_sent(if sent.is_ok() { bytes } else { 0 });
        self.lost_samples = if sent.is_ok() { 0 } else { number + lost };
    }

    async fn send(&self, kind: Out) -> Result<(), ClientError> {
        let message = AgentMessage { kind: Some(kind) };
        self.count_sent(message.encoded_len());
        self.outgoing.send(message).await.map_err(|_| ClientError::Closed)
    }

    fn count_sent(&self, bytes: usize) {
        self.channels.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// Returns the next batch once the stream has room for it. Nothing is lost if the call is cancelled.
async fn next_batch<'a, T>(
    batches: &mut mpsc::Receiver<T>,
    outgoing: &'a mpsc::Sender<AgentMessage>,
) -> Option<(T, mpsc::Permit<'a, AgentMessage>)> {
    let room = outgoing.reserve().await.ok()?;
    Some((batches.recv().await?, room))
}

/// Returns the hash of each applied resource.
fn have(channels: &ClientChannels) -> HashMap<String, Vec<u8>> {
    let applied = channels.applied.borrow();
    applied.resources.iter().map(|(key, hash)| (key.clone(), hash.0.to_vec())).collect()
}

fn hello(config: &Config, channels: &ClientChannels) -> v1::Hello {
    let applied = channels.applied.borrow();
    v1::Hello {
        node: config.node.clone(),
        boot_id: config.boot_id.clone(),
        version: config.version.clone(),
        plan_schemas: Schema::numbers(),
        plan_sections: Sections::ALL.ids(),
        capabilities: Some(config.capabilities.clone()),
        last_epoch: applied.epoch.map(Into::into),
        fleet_hash: if applied.resources.is_empty() { Vec::new() } else { applied.fleet_hash().0.to_vec() },
        labels: config.labels.clone().into_iter().collect(),
        facts: Some(channels.telemetry.borrow().facts.clone()),
        cluster_id: applied.cluster_id.clone(),
        signer: if applied.signer.is_empty() { Vec::new() } else { Hash::of(&applied.signer).0.to_vec() },
        have: HashMap::new(),
        dialled: since_boot(),
        set_changes: true,
        enforced: applied.summary.clone(),
    }
}

fn ticks(period: Duration) -> tokio::time::Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Returns the nanoseconds since boot, including suspended time.
fn since_boot() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("every kernel that has XDP has this clock");
    u64::try_from(Duration::from(now).as_nanos()).unwrap_or(u64::MAX)
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}
