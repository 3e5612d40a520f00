//! A running raft replica.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::{BasicNode, ReadPolicy};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::config::{LOG_BYTES, MetricsReceiver, config};
use crate::lease::leads;
use crate::members::{self, Join, leader_address};
use crate::network::{Network, Silent};
use crate::peers::Peers;
use crate::rpc::{Call, Reply};
use crate::store::{self, BeforePublish, Location, LogStore, OpenRaft, Stop, Store};
use crate::{Applied, Command, Identity, OpenError, ProposeError, State};

/// The interval at which `caught_up` asks again while no leader answers.
const CATCH_UP_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The delay before a proposal looks for a leader again.
const PROPOSAL_RETRY_DELAY: Duration = Duration::from_millis(5);

pub struct Options {
    /// Called once with the reason if the store fails. No further commits are possible, so the process should exit and restart
    /// from disk. The last state remains readable until then.
    pub on_fatal: Box<dyn FnOnce(String) + Send>,
    /// How long a proposal waits for a leader.
    pub propose_timeout: Duration,
    /// `None` for a single replica.
    pub peers: Option<Peers>,
    pub before_publish: Option<BeforePublish>,
}

impl Options {
    pub fn new(on_fatal: impl FnOnce(String) + Send + 'static) -> Options {
        Options {
            on_fatal: Box::new(on_fatal),
            propose_timeout: Duration::from_secs(10),
            peers: None,
            before_publish: None,
        }
    }
}

/// A handle to the replica. Clones refer to the same replica.
#[derive(Clone)]
pub struct Raft {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub raft: OpenRaft,
    identity: Identity,
    state: watch::Receiver<Arc<State>>,
    pub(crate) log: LogStore,
    stop: std::sync::Mutex<Option<Stop>>,
    propose_timeout: Duration,
    peers: Option<Peers>,
    /// Held while a chunked command is being committed.
    pub in_parts: Mutex<()>,
    pub silent: Silent,
    pub superseded: CancellationToken,
    /// Join requests from other replicas. `None` for a single replica.
    pub joins: Option<mpsc::Sender<Join>>,
}

impl Raft {
    /// Opens the store in `dir`, or creates a single-voter cluster if `dir` is empty. With several replicas, call
    /// [`bootstrap_or_join`](crate::bootstrap_or_join) first.
    ///
    /// The stored state is readable as soon as this returns, even before a leader is elected.
    pub async fn open(dir: &Path, options: Options) -> Result<Raft, OpenError> {
        std::fs::create_dir_all(dir).map_err(|source| OpenError::Io { path: dir.to_owned(), source })?;
        let expected = read_identity(dir)?;
        if expected.is_none() && !dir.join(store::FILE).exists() {
            store::make(&Location::Directory(dir), &Identity::new_cluster())?;
        }
        let store = store::open(&Location::Directory(dir), expected.as_ref())?;
        // Write the file after the log's own copy, so that a crash in between leaves a log that knows its identity.
        if expected.is_none() {
            store.identity.write(dir)?;
        }
        Raft::start(store, options).await
    }

    pub(crate) async fn start(store: Store, options: Options) -> Result<Raft, OpenError> {
        let Store { log, mut machine, state, stop, identity } = store;
        let config = config(&identity.cluster_id)?;
        let Options { on_fatal, propose_timeout, peers, before_publish } = options;
        machine.before_publish = before_publish;
        let silent = Silent::default();
        let network =
            Network { cluster_id: identity.cluster_id.clone(), peers: peers.clone(), silent: silent.clone() };
        let raft =
            openraft::Raft::new(identity.node_id, Arc::new(config), network, log.clone(), machine).await;
        let raft = raft.map_err(|error| OpenError::Start(error.to_string()))?;
        if identity.is_founder() {
            initialize(&raft, identity.node_id, peers.as_ref()).await?;
        }
        tokio::spawn(report_fatal_error(raft.metrics(), on_fatal));
        let joins = peers.as_ref().map(|peers| {
            let (joins, joining) = mpsc::channel(1);
            let cluster_id = identity.cluster_id.clone();
            tokio::spawn(members::run(raft.clone(), cluster_id, peers.clone(), joining));
            joins
        });
        let stop = std::sync::Mutex::new(Some(stop));
        Ok(Raft {
            inner: Arc::new(Inner {
                raft,
                identity,
                state,
                log,
                stop,
                propose_timeout,
                peers,
                in_parts: Mutex::default(),
                silent,
                superseded: CancellationToken::new(),
                joins,
            }),
        })
    }

    /// Commits `command`, forwarding it to the leader if necessary. It is on a majority of disks when this returns.
    ///
    /// # Errors
    ///
    /// After [`ProposeError::Unreachable`] or [`ProposeError::NotLeader`], the command may have been committed anyway.
    pub async fn propose(&self, command: Command) -> Result<Applied, ProposeError> {
        let deadline = Instant::now() + self.inner.propose_timeout;
        loop {
            match self.write(command.clone()).await {
                Err(ProposeError::Elsewhere(_)) => {
                    if let Some(applied) = self.forward(&command, deadline).await? {
                        return Ok(applied);
                    }
                }
                other => return other,
            }
            self.wait_for_leader(deadline).await?;
        }
    }

    /// Commits `command` if this replica is the leader.
    pub(crate) async fn write(&self, command: Command) -> Result<Applied, ProposeError> {
        match command.size() {
            0..=Command::MAX_BYTES => self.write_one(command).await,
            _ => self.write_in_parts(&command).await,
        }
    }

    /// Commits `command` as a single log entry.
    ///
    /// A deposed leader may never learn what became of the entry. The write therefore fails some time after this replica is deposed.
    pub(crate) async fn write_one(&self, command: Command) -> Result<Applied, ProposeError> {
        let term = self.inner.raft.metrics().borrow_watched().current_term;
        let abandoned = async {
            self.term_ended(term).await;
            sleep(self.inner.propose_timeout).await;
        };
        let response = tokio::select! {
            biased;
            response = self.inner.raft.client_write(command) => response,
            () = abandoned => return Err(ProposeError::NotLeader),
        };
        match response {
            Ok(response) => {
                self.compact_large_log().await;
                Ok(response.data)
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Err(ProposeError::Elsewhere(self.leader_address()))
            }
            // Another leader may still commit its copy of the entry, so the command must not be forwarded.
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(ProposeError::NotLeader),
            Err(error) => Err(ProposeError::Stopped(error.to_string())),
        }
    }

    /// Waits until this replica learns of a later term, or until raft has stopped.
    pub(crate) async fn term_ended(&self, term: u64) {
        let mut metrics = self.inner.raft.metrics();
        let _ = metrics.wait_until(|metrics| metrics.current_term > term).await;
    }

    /// Sends `command` to the leader. Returns `None` if no leader is known, or if the called replica is not the leader.
    async fn forward(&self, command: &Command, deadline: Instant) -> Result<Option<Applied>, ProposeError> {
        let Some((to, leader)) = self.leader() else { return Ok(None) };
        let Some(peers) = &self.inner.peers else { return Ok(None) };
        let unreachable = |reason: String| ProposeError::Unreachable { leader: leader.clone(), reason };
        let time_limit = deadline.saturating_duration_since(Instant::now());
        let reply = peers.ask(&leader, Some(to), Call::Propose(command.clone()), time_limit).await;
        match reply.map_err(|error| unreachable(error.to_string()))? {
            Reply::Proposed(applied) => Ok(Some(applied)),
            Reply::Elsewhere(_) | Reply::Empty | Reply::Is(_) => Ok(None),
            Reply::Refused(reason) => Err(unreachable(reason)),
            reply => Err(unreachable(format!("unexpected reply {reply:?}"))),
        }
    }

    pub(crate) fn peers(&self) -> Option<&Peers> {
        self.inner.peers.as_ref()
    }

    /// Returns the leader's identity and address.
    pub fn leader(&self) -> Option<(Identity, String)> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let node_id = metrics.current_leader?;
        let address = leader_address(&metrics)?;
        Some((Identity { cluster_id: self.identity().cluster_id.clone(), node_id }, address))
    }

    /// Returns the leader's address, as far as this replica knows it. A single replica has no address.
    pub fn leader_address(&self) -> Option<String> {
        leader_address(&self.inner.raft.metrics().borrow_watched())
    }

    /// Waits until [`Raft::leader_address`] may have changed.
    pub async fn leader_changed(&self) {
        let mut metrics = self.inner.raft.metrics();
        let before = metrics.borrow_and_update().current_leader;
        // After raft has stopped, the leader never changes again.
        if metrics.wait_until(|metrics| metrics.current_leader != before).await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns the addresses of the other members.
    pub fn others(&self) -> Vec<String> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        let others = nodes.filter(|(id, _)| **id != self.inner.identity.node_id);
        others.map(|(_, node)| node.addr.clone()).collect()
    }

    /// Whether this replica is a voter.
    pub fn votes(&self) -> bool {
        self.voters().contains(&self.inner.identity.node_id)
    }

    /// Waits until this replica has applied everything that was committed before the call.
    pub async fn caught_up(&self) {
        loop {
            if let Some(index) = self.leader_commit_index().await {
                let mut metrics = self.inner.raft.metrics();
                let applied = metrics.wait_until(|metrics| metrics.last_applied.map(|at| at.index) >= index);
                // An error means that raft has stopped, so there is nothing to wait for.
                let _ = applied.await;
                return;
            }
            sleep(CATCH_UP_RETRY_DELAY).await;
        }
    }

    /// Asks the leader for its commit index. The outer `None` means that no leader answered.
    async fn leader_commit_index(&self) -> Option<Option<u64>> {
        if let Some(index) = self.confirmed_commit_index().await {
            return Some(Some(index));
        }
        let (to, leader) = self.leader()?;
        let peers = self.inner.peers.as_ref()?;
        match peers.ask(&leader, Some(to), Call::Agreed, self.inner.propose_timeout).await {
            Ok(Reply::Agreed(index)) => Some(index),
            _ => None,
        }
    }

    /// Returns the commit index if a quorum confirms that this replica is the leader.
    pub(crate) async fn confirmed_commit_index(&self) -> Option<u64> {
        let position = self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.ok()?;
        Some(position.log_id().index)
    }

    /// Subscribes to the committed state. Each state is on disk before it is published.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.inner.state.clone()
    }

    /// Returns the node ids of the voters.
    pub fn voters(&self) -> BTreeSet<u64> {
        self.inner.raft.metrics().borrow_watched().membership_config.membership().voter_ids().collect()
    }

    /// Whether this replica is the leader and holds a valid lease.
    pub fn is_leader(&self) -> bool {
        leads(&self.inner.raft.metrics().borrow_watched())
    }

    /// Whether this replica holds a valid lease or knows of another leader.
    pub fn has_leader(&self) -> bool {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader.is_some_and(|leader| leader != metrics.id || leads(&metrics))
    }

    pub fn identity(&self) -> &Identity {
        &self.inner.identity
    }

    /// Stops the replica. The directory can be opened again when this returns.
    pub async fn shutdown(&self) {
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::error!(%error, "raft did not shut down cleanly");
        }
        let stop = self.inner.stop.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take();
        if let Some(stop) = stop {
            tokio::task::spawn_blocking(|| stop.stop())
                .await
                .expect("the writer's end is awaited without a panic");
        }
    }

    /// Waits until any replica is the leader.
    async fn wait_for_leader(&self, deadline: Instant) -> Result<(), ProposeError> {
        // Avoid a busy loop: the metrics can be briefly ahead of openraft's core, or the leader may just have failed.
        sleep(PROPOSAL_RETRY_DELAY).await;
        let no_leader = || ProposeError::NoLeader(self.inner.propose_timeout);
        // A known leader that is no longer at its address would satisfy the wait below forever.
        if Instant::now() >= deadline {
            return Err(no_leader());
        }
        let mut metrics = self.inner.raft.metrics();
        match timeout_at(deadline, metrics.wait_until(|metrics| metrics.current_leader.is_some())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ProposeError::Stopped("raft has stopped".to_owned())),
            Err(_) => Err(no_leader()),
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.inner.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Triggers a snapshot if the log is large. openraft's own policy counts only entries, and each can have megabytes.
    pub(crate) async fn compact_large_log(&self) {
        if self.inner.log.bytes() > LOG_BYTES
            && let Err(error) = self.inner.raft.trigger().snapshot().await
        {
            tracing::warn!(%error, "cannot create a snapshot; the raft log keeps growing");
        }
    }
}

/// Reads `identity.json`, and fails if the log that belongs to it is missing.
fn read_identity(dir: &Path) -> Result<Option<Identity>, OpenError> {
    let identity = Identity::read(dir)?;
    match identity {
        Some(lost) if !dir.join(store::FILE).exists() => {
            Err(OpenError::LogLost { dir: dir.to_owned(), cluster_id: lost.cluster_id })
        }
        other => Ok(other),
    }
}

/// Initializes a single-voter cluster. Does nothing if the store is already initialized.
async fn initialize(raft: &OpenRaft, node_id: u64, peers: Option<&Peers>) -> Result<(), OpenError> {
    // A replica without peers has no address.
    let node = BasicNode::new(peers.map_or("", |peers| &peers.own));
    match raft.initialize(BTreeMap::from([(node_id, node)])).await {
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        // The core writes its vote while this request waits. If that fails, `on_fatal` reports it, as for any later write.
        Err(RaftError::Fatal(_)) => Ok(()),
        Err(error) => Err(OpenError::Start(error.to_string())),
    }
}

async fn report_fatal_error(mut metrics: MetricsReceiver, on_fatal: Box<dyn FnOnce(String) + Send>) {
    let Ok(last) = metrics.wait_until(|metrics| metrics.running_state.is_err()).await else { return };
    match last.running_state {
        Ok(()) | Err(Fatal::Stopped) => {}
        Err(reason) => on_fatal(reason.to_string()),
    }
}
