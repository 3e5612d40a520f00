//! Expires the program's records of SYNs.

use std::time::Duration;

use anyhow::Context;
use sluice_datapath::HandshakeAges;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::last_failure::LastFailure;
use crate::datapath_thread::DatapathHandle;

/// TCP repeats a SYN-ACK after 1 and 3 s, so a handshake that a failover interrupts ends within this time.
const HANDSHAKE_SECONDS: u32 = 4;

/// Expires the records of SYNs that no second packet has followed. Runs until the data plane's thread exits.
///
/// A backend may drop a SYN, and the client's next one may reach another backend. If the slot returned, the first backend would claim
/// that connection and reset it. This needs no conntrack, which a CNI may bypass and which is slow to read on a busy node.
pub async fn expire_handshakes(kernel: DatapathHandle) -> anyhow::Result<()> {
    let (mut ages, mut last_failure) = (HandshakeAges::default(), LastFailure::default());
    loop {
        sleep(Duration::from_secs(1)).await;
        let Some(handshakes) = kernel.call(|datapath| datapath.handshakes()).await? else {
            kernel.clone().until(|datapath| datapath.handshakes().is_some()).await;
            continue;
        };
        let expired;
        (expired, ages) =
            spawn_blocking(move || (handshakes.expire(&mut ages, HANDSHAKE_SECONDS), ages)).await?;
        last_failure.note(expired.context("cannot expire the records of SYNs"));
    }
}
