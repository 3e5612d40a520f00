//! Starts and stops the wanted checks, and publishes their results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sluice_tunnel::Sessions;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::probe::Prober;
use crate::repeat::repeat;
use crate::{Check, CheckId, Checks, Health};

/// New checks start at random times within a window. Each new check lengthens that window by this much.
const SPREAD_PER_CHECK: Duration = Duration::from_micros(400);
/// Results that arrive within this time are published together.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(5);

/// Runs the wanted checks until either channel closes. Checks through the tunnel need `sessions`.
pub async fn watch(
    mut wanted: watch::Receiver<Checks>,
    results: watch::Sender<Vec<Health>>,
    sessions: Option<Sessions>,
) {
    let mut checks =
        Running { tasks: BTreeMap::new(), prober: Prober::new(sessions), changed: Arc::default() };
    wanted.mark_changed();
    loop {
        tokio::select! {
            changed = wanted.changed() => match changed {
                Ok(()) => checks.adjust(&wanted.borrow_and_update()),
                Err(_) => return,
            },
            () = checks.changed.notified() => {}
            () = results.closed() => return,
        }
        let current: Vec<Health> =
            checks.tasks.values().filter_map(|task| task.health.borrow().clone()).collect();
        if *results.borrow() != current {
            results.send_replace(current);
        }
        sleep(PUBLISH_INTERVAL).await;
    }
}

struct Running {
    tasks: BTreeMap<CheckId, Task>,
    prober: Prober,
    /// Notified when the health of any task changes.
    changed: Arc<Notify>,
}

struct Task {
    check: watch::Sender<Check>,
    health: watch::Receiver<Option<Health>>,
    handle: AbortHandle,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Running {
    fn adjust(&mut self, wanted: &Checks) {
        self.tasks.retain(|id, _| wanted.contains_key(id));
        let new_checks = wanted.len() - self.tasks.len();
        let spread = SPREAD_PER_CHECK * new_checks as u32;
        for (id, check) in wanted {
            match self.tasks.get(id) {
                Some(task) if *task.check.borrow() == *check => {}
                Some(task) => {
                    task.check.send_replace(check.clone());
                }
                None => {
                    let delay = rand::random_range(Duration::ZERO..=spread.min(check.interval));
                    self.tasks.insert(id.clone(), self.start(id.clone(), check.clone(), delay));
                }
            }
        }
    }

    fn start(&self, id: CheckId, check: Check, delay: Duration) -> Task {
        let (check, settings) = watch::channel(check);
        let (latest, health) = watch::channel(None::<Health>);
        let changed = self.changed.clone();
        let report = move |new_health: Option<Health>| {
            if *latest.borrow() != new_health {
                if let Some(Health { address, healthy, detail, proxies, strays, .. }) = &new_health {
                    tracing::info!(backend = %address, healthy, detail, proxies, strays, "backend health changed");
                }
                latest.send_replace(new_health);
                changed.notify_one();
            }
        };
        let handle = tokio::spawn(repeat(self.prober.clone(), id, settings, delay, report)).abort_handle();
        Task { check, health, handle }
    }
}
