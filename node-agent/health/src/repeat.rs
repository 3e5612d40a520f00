//! Repeats one check.

use std::time::Duration;

use sluice_balance::checks::{CheckState, Pong};
use sluice_tunnel::Ports;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::exchange::Proof;
use crate::probe::Prober;
use crate::{Check, CheckId, Health};

/// Calls `report` after every attempt with the backend's health, or with `None` while that is unknown.
pub(crate) async fn repeat(
    prober: Prober,
    id: CheckId,
    mut settings: watch::Receiver<Check>,
    delay: Duration,
    report: impl Fn(Option<Health>),
) {
    let mut state = CheckState::default();
    let mut last_pong = Pong::default();
    let mut ports = Ports::starting_at(rand::random());
    let mut proof = Proof::default();
    sleep(delay).await;
    loop {
        let check = state.paced(&settings.borrow_and_update());
        let started = Instant::now();
        let Some(result) = prober.probe(&check, &mut ports, &mut proof).await else {
            report(None);
            if settings.changed().await.is_err() {
                return;
            }
            continue;
        };
        if let Ok(pong) = &result {
            last_pong = *pong;
        }
        state.record(&check, started.into_std(), result.map(drop));
        report(state.result(&id, last_pong));

        // A change of the settings moves the next attempt. It starts one at once only while the health is unknown.
        loop {
            let interval = state.paced(&settings.borrow_and_update()).interval;
            let next = started + state.pause(interval);
            match timeout_at(next, settings.changed()).await {
                Ok(Ok(())) if state.health().is_some() => {}
                Ok(Err(_closed)) => return,
                Ok(Ok(())) | Err(_) => break,
            }
        }
    }
}
