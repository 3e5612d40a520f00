//! Hands this node's VIPs over before it goes dark.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use sluice_balance::attraction::Exit;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::NodeView;

/// Another node takes a VIP within 300 ms. If there is none, the agent exits after this time.
const MAX_HANDOVER: Duration = Duration::from_secs(1);

pub struct Departure {
    view: watch::Receiver<Arc<NodeView>>,
    announced: watch::Receiver<BTreeSet<IpAddr>>,
    exit: watch::Sender<Option<Exit>>,
    /// systemd stops the agent only after the network. `sluice-handover.service` therefore announces a shutdown with SIGUSR2.
    shutdown: Signal,
}

impl Departure {
    pub fn new(
        view: watch::Receiver<Arc<NodeView>>,
        announced: watch::Receiver<BTreeSet<IpAddr>>,
        exit: watch::Sender<Option<Exit>>,
    ) -> anyhow::Result<Departure> {
        Ok(Departure { view, announced, exit, shutdown: signal(SignalKind::user_defined2())? })
    }

    /// Returns when the agent may exit, after `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        let exit = tokio::select! {
            biased;
            Some(()) = self.shutdown.recv() => Exit::Shutdown,
            () = stop.cancelled() => Exit::Restart,
        };
        if exit == Exit::Shutdown {
            tracing::info!("the machine is shutting down, so this node hands its VIPs over");
        } else if !self.view.borrow().summary().is_out_of_service() {
            return;
        }
        self.exit.send_replace(Some(exit));
        _ = timeout(MAX_HANDOVER, self.announced.wait_for(BTreeSet::is_empty)).await;
        stop.cancelled().await;
    }
}
