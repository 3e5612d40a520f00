//! Repeats one check.

use std::time::Duration;

use sluice_balance::checks::CheckState;
use sluice_tunnel::Ports;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::Check;
use crate::exchange::Proof;
use crate::probe::Prober;

/// Calls `report` after every attempt with the backend's health and the reason, or with `None` while the health is unknown. The
/// second argument has the proxy flags of the last pong.
pub(crate) async fn repeat(
    prober: Prober,
    mut settings: watch::Receiver<Check>,
    delay: Duration,
    report: impl Fn(Option<(bool, &str)>, Option<u16>),
) {
    let (mut state, mut proxies) = (CheckState::default(), None);
    let (mut ports, mut proof) = (Ports::starting_at(rand::random()), Proof::default());
    sleep(delay).await;
    loop {
        let check = state.paced(&settings.borrow_and_update());
        let started = Instant::now();
        let Some(result) = prober.probe(&check, &mut ports, &mut proof).await else {
            report(None, None);
            if settings.changed().await.is_err() {
                return;
            }
            continue;
        };
        state.record(&check, started.into_std(), result.map(|flags| proxies = flags));
        report(state.health(), proxies);
        loop {
            let next = started + state.pause(state.paced(&settings.borrow_and_update()).interval);
            match timeout_at(next, settings.changed()).await {
                Ok(Ok(())) if state.health().is_some() => {}
                Ok(Err(_)) => return,
                _ => break,
            }
        }
    }
}
