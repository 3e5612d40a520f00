//! Hands a single replica's state from one pod to the next, through the Lease and the checkpoint in the API server.

pub mod restore_barrier;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use kube::Client;
use sluice_checkpoint::{History, Lease, Secrets, Superseded, Writer};
use sluice_raft::{Backup, Command, Raft, is_new_cluster};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::args::{RunArgs, Storage};

/// The file in the data directory with the name under which its store last held the Lease.
const HOLDER_FILE: &str = "lease-holder";
/// The file in the data directory with the time of the last renewal. It shows a restore of etcd while no operator ran.
const RENEWAL_FILE: &str = "lease-renewal";
/// The key in the store for the uid of the Lease under which it was written.
const LEASE_UID: &str = "lease-uid";
/// Replaces that uid after a restore of etcd, which keeps the Lease's own.
const RESTORED_LEASE: &str = "restored";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The limit for each of the two last steps before the operator exits. A pod has 30 s in all.
const EXIT_TIMEOUT: Duration = Duration::from_secs(8);

pub struct Succession {
    pub lease: Lease,
    pub writer: Writer,
    /// The store was created from the checkpoint.
    pub is_restored: bool,
    args: RunArgs,
    client: Client,
    holder_file: PathBuf,
    /// The address of a predecessor that did not release the Lease.
    predecessor: Option<String>,
    renewal: JoinSet<Superseded>,
}

impl Succession {
    /// Returns `None` without `--storage`.
    pub fn new(client: &Client, args: &RunArgs) -> Option<Succession> {
        let has_volume = args.state.storage? == Storage::Persistent;
        let holder_file = args.data.join(HOLDER_FILE);
        let address = SocketAddr::new(args.pod_ip.unwrap_or(args.listen.ip()), args.listen.port());
        let holder = std::fs::read_to_string(&holder_file)
            .unwrap_or_else(|_| format!("{address}_{:08x}", rand::random::<u32>()));
        let lease = Lease::new(client.clone(), &args.namespace, holder);
        let last_renewal = std::fs::read_to_string(args.data.join(RENEWAL_FILE)).unwrap_or_default();
        if let Ok(renewed_at) = last_renewal.parse() {
            lease.resume_from(renewed_at);
        }
        let writer = Writer::new(Secrets::new(lease.guard(client.clone()), &args.namespace), has_volume);
        Some(Succession {
            lease,
            writer,
            is_restored: false,
            args: args.clone(),
            client: client.clone(),
            holder_file,
            predecessor: None,
            renewal: JoinSet::new(),
        })
    }

    /// Prepares the store. Returns `None` for several replicas, which only take over an existing checkpoint when they bootstrap.
    pub async fn begin(mut self) -> anyhow::Result<Option<Succession>> {
        if self.args.replicas.len() <= 1 {
            self.take_over().await?;
            return Ok(Some(self));
        }
        if is_new_cluster(&self.args.raft_dir())? && self.writer.secrets.load().await?.is_some() {
            self.take_over().await?;
        }
        if self.args.replica.as_ref() == self.args.replicas.first() {
            tokio::spawn(self.retire());
        }
        Ok(None)
    }

    /// Gets the Lease, and restores the checkpoint if it is newer than the local store.
    ///
    /// The last holder of the Lease resumes from its own store, even without the API server.
    async fn take_over(&mut self) -> anyhow::Result<()> {
        let local = Backup::read(&self.args.raft_dir())?;
        if let Some(local) = &local
            && self.holder_file.exists()
            && self.lease.renew().await.is_ok()
        {
            self.renewal.spawn(self.lease.clone().keep());
            if self.is_from_backup(local) {
                self.restore(local.clone())?;
            }
            return Ok(());
        }

        _ = std::fs::remove_file(&self.holder_file);
        let previous_holder = self.lease.acquire().await;
        // A holder's name has the form `ADDRESS_RANDOM`.
        self.predecessor =
            previous_holder.and_then(|holder| holder.split_once('_').map(|(address, _)| address.to_owned()));
        self.renewal.spawn(self.lease.clone().keep());
        let restored = self.restore_if_newer(local).await;
        if restored.is_err() {
            self.release().await;
        }
        restored
    }

    async fn restore_if_newer(&mut self, local: Option<Backup>) -> anyhow::Result<()> {
        let stored = self.writer.secrets.load().await.context("reading the checkpoint")?;
        let stored = stored.transpose().unwrap_or_else(|unreadable| {
            tracing::warn!("{unreadable}");
            None
        });
        let newer = stored.filter(|stored| local.as_ref().is_none_or(|local| stored.supersedes(local)));
        if let Some(backup) = newer.or(local.filter(|local| self.is_from_backup(local))) {
            self.restore(backup)?;
        }
        // A new store knows none of the nodes' plans either.
        self.lease.accept_restore();
        std::fs::create_dir_all(&self.args.data)
            .and_then(|()| {
                sluice_atomic_file::write_durably(&self.holder_file, self.lease.holder.as_bytes(), 0o600)
            })
            .with_context(|| self.holder_file.display().to_string())
    }

    /// Whether etcd or the namespace was restored since the state was written. The policies may not be yet.
    fn is_from_backup(&self, backup: &Backup) -> bool {
        if *self.lease.history().borrow() == History::Restored {
            return true;
        }
        match (backup.state.blobs.get(LEASE_UID), &*self.lease.uid().borrow()) {
            (Some(recorded), _) if recorded == RESTORED_LEASE.as_bytes() => true,
            (Some(recorded), Some(current)) => recorded != current.as_bytes(),
            _ => false,
        }
    }

    fn restore(&mut self, backup: Backup) -> anyhow::Result<()> {
        let backup = if self.is_from_backup(&backup) {
            backup.for_another_cluster(SystemTime::now())
        } else {
            backup.for_successor(SystemTime::now())
        };
        backup.restore(&self.args.raft_dir(), self.args.replica.as_deref().unwrap_or_default())?;
        self.is_restored = true;
        self.lease.accept_restore();
        tracing::info!(epoch = %backup.state.epoch, "restored the store from a copy");
        Ok(())
    }

    /// Keeps the Lease and the checkpoint current until another pod has taken over, or etcd is restored. Returns the reason.
    pub async fn run(&mut self, raft: &Raft) -> anyhow::Error {
        let mut history = self.lease.history();
        let renewal_file = self.args.data.join(RENEWAL_FILE);
        // A predecessor that has lost only the API server would keep its agents.
        let stop_predecessor = async {
            while let Some(address) = &self.predecessor
                && !raft.supersede(address).await
            {
                sleep(RETRY_INTERVAL).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            Superseded = self.writer.run(raft) => {}
            _ = self.renewal.join_next() => {}
            () = raft.superseded() => {}
            () = stop_predecessor => {}
            true = async { history.wait_for(|history| *history == History::Restored).await.is_ok() } => {}
            never = record_lease_uid(&self.lease, raft) => match never {},
            never = record_renewals(&self.lease, &renewal_file) => match never {},
        }
        // A restored Lease can also name an earlier holder, so the renewal may have ended first.
        if *history.borrow() == History::Restored {
            return record_restore(raft).await;
        }
        // Without the file, the next start waits for the Lease.
        _ = std::fs::remove_file(&self.holder_file);
        Superseded.into()
    }

    /// Saves the last commit and releases the Lease.
    pub async fn end(mut self, raft: &Raft) {
        if !matches!(timeout(EXIT_TIMEOUT, self.writer.flush(raft)).await, Ok(Ok(()))) {
            tracing::warn!("cannot save the checkpoint before exiting");
        }
        self.release().await;
    }

    async fn release(&mut self) {
        self.renewal.shutdown().await;
        // An unreleased Lease expires.
        _ = timeout(EXIT_TIMEOUT, self.lease.release()).await;
    }

    /// Deletes the checkpoint. Only a single replica updates it, so it would become outdated.
    async fn retire(mut self) {
        self.renewal.shutdown().await;
        while let Err(error) = Secrets::new(self.client.clone(), &self.args.namespace).remove().await {
            tracing::warn!(error = format!("{error:#}"), "cannot delete the checkpoint of a single replica");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn record_lease_uid(lease: &Lease, raft: &Raft) -> ! {
    let mut uids = lease.uid();
    loop {
        let uid = uids.borrow_and_update().clone();
        if let Some(uid) = uid {
            let command = Command::PutBlob { key: LEASE_UID.to_owned(), bytes: uid.into() };
            if raft.propose(command).await.is_err() {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
        }
        // The sender lives as long as `lease`.
        _ = uids.changed().await;
    }
}

/// Makes the next process treat the nodes' plans as those of a lost store. Returns the reason to exit.
async fn record_restore(raft: &Raft) -> anyhow::Error {
    let command = Command::PutBlob { key: LEASE_UID.to_owned(), bytes: RESTORED_LEASE.into() };
    match raft.propose(command).await {
        Ok(_) => anyhow!(
            "etcd was restored from a snapshot: restarting, so that the nodes keep the policies that it lacks"
        ),
        Err(error) => error.into(),
    }
}

async fn record_renewals(lease: &Lease, file: &Path) -> ! {
    let mut renewals = lease.renewed_at();
    loop {
        let renewed_at = *renewals.borrow_and_update();
        if let Some(renewed_at) = renewed_at {
            // An older time only hides a restore of a very recent snapshot, so a failed write is no reason to stop.
            _ = sluice_atomic_file::write(file, renewed_at.to_string().as_bytes());
        }
        // The sender lives as long as `lease`.
        _ = renewals.changed().await;
    }
}
