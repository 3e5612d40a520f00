//! Runs one stream to an operator, from the `Hello` message until the stream closes.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};
use prost::Message;
use sluice_plan::Hash;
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
use crate::shard_fetch::{self, PendingUpdate, ShardFetch};
use crate::verify::{UpdateError, UpdateVerifier};
use crate::{ClientChannels, ClientError, Config, previous_release};

/// The size limit of a received message. A plan is far smaller, but can exceed tonic's default of 4 MiB.
const MAX_MESSAGE_BYTES: usize = 256 << 20;
/// The capacity of the only outgoing queue, in messages.
const OUTGOING_CAPACITY: usize = 4;

pub(crate) struct Session<'a> {
    pub config: &'a Config,
    pub channels: &'a mut ClientChannels,
    /// Set when the first message from the operator arrives.
    pub has_heard_operator: &'a mut bool,
    outgoing: mpsc::Sender<AgentMessage>,
    trust: TrustAnchors,
    /// The latest certificate of the key that signs this stream's updates.
    signer: Vec<u8>,
    deltas: Deltas,
    /// The nonce of the last update that was passed to the engine. Results with another nonce do not answer it.
    nonce: u64,
    /// There is unreported telemetry.
    has_unreported_telemetry: bool,
    /// The drop samples that were discarded since the last batch was sent.
    lost_samples: u64,
    /// The update whose shards are being fetched.
    fetching: Option<(PendingUpdate, v1::Update)>,
}

impl<'a> Session<'a> {
    /// Runs until the stream closes.
    pub async fn run(
        channel: Channel,
        trust: TrustAnchors,
        config: &'a Config,
        channels: &'a mut ClientChannels,
        has_heard_operator: &'a mut bool,
    ) -> Result<v1::GoAway, ClientError> {
        let (outgoing, queue) = mpsc::channel(OUTGOING_CAPACITY);
        let hello = previous_release::add_fields(hello(config, channels));
        let signer = channels.applied.borrow().signer.clone();
        let deltas = Deltas::after_hello(hello.facts.clone().unwrap_or_default());
        let mut session = Session {
            config,
            channels,
            has_heard_operator,
            outgoing,
            trust,
            signer,
            deltas,
            nonce: 0,
            has_unreported_telemetry: false,
            lost_samples: 0,
            fetching: None,
        };

        session.send(Out::Hello(hello)).await?;
        session.channels.verdicts.mark_changed();
        session.channels.telemetry.mark_changed();
        // Discard the batches that were queued before this stream.
        while session.channels.samples.try_recv().is_ok() {}
        while session.channels.flows.try_recv().is_ok() {}

        let mut client = DistributionClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let stream = client.sync(ReceiverStream::new(queue)).await.map_err(ClientError::Stream)?;
        session.follow(stream.into_inner()).await
    }

    async fn follow(
        &mut self,
        mut incoming: tonic::Streaming<ServerMessage>,
    ) -> Result<v1::GoAway, ClientError> {
        let mut report = ticks(self.config.intervals.report);
        let mut last_beat = Instant::now();
        let mut last_beat_unix_ms = now_ms();
        // Randomize the first heartbeat, so that agents that reconnect together use different slots.
        let mut interval_share = rand::random::<f32>();
        let outgoing = self.outgoing.clone();
        loop {
            let interval = self.heartbeat_interval().mul_f32(interval_share);
            let next_beat = last_beat + until_next(interval, last_beat_unix_ms);
            tokio::select! {
                message = incoming.message() => {
                    let message = message.map_err(ClientError::Stream)?.ok_or(ClientError::Closed)?;
                    if let Some(go_away) = self.on_message(message).await? {
                        return Ok(go_away);
                    }
                }
                changed = self.channels.verdicts.changed() => {
                    changed.map_err(|_| ClientError::Ended)?;
                    self.send_verdicts().await?;
                }
                changed = self.channels.telemetry.changed() => {
                    changed.map_err(|_| ClientError::Ended)?;
                    self.has_unreported_telemetry = true;
                    // Report at once, because a failed backend keeps receiving connections until the operator knows.
                    let urgent = self.deltas.is_urgent(&self.channels.telemetry.borrow_and_update());
                    if urgent {
                        self.send_report().await?;
                    }
                }
                Some(batch) = self.channels.samples.recv() => self.send_samples(batch),
                Some(observed) = self.channels.observations.recv() => self.send(Out::Observed(observed)).await?,
                // A batch waits for room without holding up the loop. Meanwhile the sampler counts what it cannot queue.
                Some((batch, permit)) = next_batch(&mut self.channels.flows, &outgoing) => {
                    let message = AgentMessage { kind: Some(Out::Flows(batch)) };
                    self.count_sent(message.encoded_len());
                    permit.send(message);
                }
                Some((batch, permit)) = next_batch(&mut self.channels.captured, &outgoing) => {
                    let message = AgentMessage { kind: Some(Out::Captured(batch)) };
                    self.count_sent(message.encoded_len());
                    permit.send(message);
                }
                _ = report.tick(), if self.has_unreported_telemetry => self.send_report().await?,
                () = sleep_until(next_beat) => {
                    last_beat = Instant::now();
                    last_beat_unix_ms = now_ms();
                    interval_share = 1.0;
                    let trusted_version = Some(self.channels.trusted_networks.borrow().version);
                    let heartbeat = v1::Heartbeat { at: now_ms(), trusted_version, ..Default::default() };
                    self.send(Out::Heartbeat(heartbeat)).await?;
                }
            }
        }
    }

    /// Returns the operator's request to close the stream, if the message is one.
    async fn on_message(&mut self, message: ServerMessage) -> Result<Option<v1::GoAway>, ClientError> {
        *self.has_heard_operator = true;
        self.channels.received.fetch_add(message.encoded_len() as u64, Ordering::Relaxed);
        match message.kind {
            Some(In::Update(update)) => self.on_update(update).await?,
            Some(In::GoAway(go_away)) => return Ok(Some(go_away)),
            Some(In::AskHave(_)) => {
                self.send(Out::Have(v1::Have { resources: have(self.channels) })).await?;
            }
            Some(In::Sample(request)) => {
                self.channels.sampling.send_replace(request);
            }
            Some(In::Capture(lease)) => {
                self.channels.capture.send_replace(lease);
            }
            Some(In::CheckStep(step)) => {
                // The stream must not wait for a full queue.
                _ = self.channels.check_steps.try_send(step);
            }
            Some(In::Shards(shards)) => self.on_shards(shards).await?,
            Some(In::SayAgain(_)) => self.resync(),
            Some(In::Heartbeat(heartbeat)) => {
                self.channels.granted_turn.send_replace(heartbeat.granted_turn());
                self.channels.last_heartbeat.send_replace(Instant::now());
                if let Some(trusted) = heartbeat.trusted {
                    self.channels.trusted_networks.send_replace(trusted);
                }
            }
            None => {}
        }
        Ok(None)
    }

    fn heartbeat_interval(&self) -> Duration {
        let is_waiting = self.channels.applied.borrow().awaits_confirmation;
        if is_waiting { self.config.intervals.waiting } else { self.config.intervals.heartbeat }
    }

    /// Resends the node's whole state, for a new leader.
    fn resync(&mut self) {
        self.deltas = Deltas::default();
        self.channels.verdicts.mark_changed();
        self.channels.telemetry.mark_changed();
    }

    async fn on_update(&mut self, update: v1::Update) -> Result<(), ClientError> {
        let applied = self.channels.applied.borrow().clone();
        if !update.signer.is_empty() {
            self.signer.clone_from(&update.signer);
        }
        let verifier = UpdateVerifier {
            node: &self.config.node,
            trust: &self.trust,
            signer: &self.signer,
            now: SystemTime::now(),
        };
        let verified = step("verify", &update.traces).in_scope(|| verifier.verify(&update, &applied));

        let fetch = match verified {
            Ok(verified) => match ShardFetch::begin(verified, &update, &self.channels.shards).await {
                Err(UpdateError::Unfollowed { key }) => return self.ask_for_all_of(&key).await,
                begun => begun,
            },
            Err(rejection) => Err(rejection),
        };

        self.advance(fetch, update).await
    }

    /// Requests a full copy of a resource whose stored version is missing, so that no delta can be applied to it.
    async fn ask_for_all_of(&self, key: &str) -> Result<(), ClientError> {
        tracing::warn!(key, "the active plan is not on disk; requesting a full update");
        let mut resources = have(self.channels);
        // Report an unknown hash instead of omitting the key. Without the key, the operator would never remove the resource.
        resources.insert(key.to_owned(), Hash::default().0.to_vec());
        self.send(Out::Have(v1::Have { resources })).await
    }

    async fn on_shards(&mut self, shards: v1::Shards) -> Result<(), ClientError> {
        // Ignore late shards of an update that has been rejected.
        let Some((mut pending, update)) = self.fetching.take() else { return Ok(()) };
        let fetch = match pending.receive(shards) {
            Ok(received) => {
                shard_fetch::persist(received, &self.channels.shards).await.map(|()| pending.settle())
            }
            Err(rejection) => Err(rejection),
        };
        self.advance(fetch, update).await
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
            Ok(ShardFetch::Pending(mut pending)) => {
                if let Some(hashes) = pending.first_request() {
                    self.send(Out::Want(v1::Want { nonce: update.nonce, hashes })).await?;
                }
                self.fetching = Some((pending, update));
                Ok(())
            }
            Err(rejection) => {
                tracing::warn!(reason = %rejection.reason(), "update rejected: {rejection}");
                let applied = self.channels.applied.borrow().clone();
                self.send(Out::Verdicts(rejection.verdicts(&update, &applied))).await
            }
        }
    }

    async fn send_verdicts(&mut self) -> Result<(), ClientError> {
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

    async fn send_report(&mut self) -> Result<(), ClientError> {
        self.has_unreported_telemetry = false;
        let report = self.deltas.report(&self.channels.telemetry.borrow_and_update());
        match report {
            Some(report) => self.send(Out::Report(report)).await,
            None => Ok(()),
        }
    }

    /// Sends drop samples without waiting. They are discarded if the queue is full, so that they never delay reports.
    fn send_samples(&mut self, mut batch: v1::SampleBatch) {
        batch.lost += self.lost_samples;
        let lost_if_discarded = batch.lost + batch.samples.len() as u64;
        let message = AgentMessage { kind: Some(Out::Samples(batch)) };
        let bytes = message.encoded_len();
        if self.outgoing.try_send(message).is_ok() {
            self.count_sent(bytes);
            self.lost_samples = 0;
        } else {
            self.lost_samples = lost_if_discarded;
        }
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
    let permit = outgoing.reserve().await.ok()?;
    Some((batches.recv().await?, permit))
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
        capabilities: Some(config.capabilities.clone()),
        last_epoch: applied.epoch.map(Into::into),
        fleet_hash: if applied.resources.is_empty() { Vec::new() } else { applied.fleet_hash().0.to_vec() },
        labels: config.labels.clone().into_iter().collect(),
        facts: Some(channels.telemetry.borrow().facts.clone()),
        cluster_id: applied.cluster_id.clone(),
        signer: if applied.signer.is_empty() { Vec::new() } else { Hash::of(&applied.signer).0.to_vec() },
        dialled: since_boot(),
        enforced: applied.summary.clone(),
        ..v1::Hello::default()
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
