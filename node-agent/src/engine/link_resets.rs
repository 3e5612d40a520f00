//! Asks the leader for a turn to reset the node's links, and ends the turn once they work again.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::{Engine, SETTLE_TIME};
use crate::plan::schedule::now;

pub(super) struct TurnRequest {
    /// A grant carries this id, so that an old grant cannot answer a new request.
    pub id: u64,
    /// The interfaces that the turn has changed and that were up before it. `None` until the node has used its turn.
    changed: Option<BTreeSet<u32>>,
}

impl Engine {
    /// Opens a request if an interface waits, and withdraws an unused one if none does.
    pub(super) async fn update_turn_request(&mut self) {
        let is_needed = !self.waiting_interfaces().await.is_empty();
        match &self.turn_request {
            None if is_needed => {
                // In a report, the id 0 means that the node has no request.
                let id = now().unsigned_abs().max(1);
                self.turn_request = Some(TurnRequest { id, changed: None });
            }
            Some(TurnRequest { changed: None, .. }) if !is_needed => self.turn_request = None,
            _ => {}
        }
    }

    pub(super) fn awaits_turn(&self) -> bool {
        self.turn_request.as_ref().is_some_and(|request| request.changed.is_none())
    }

    /// Handles a heartbeat that arrived at `at`. `granted` is the id of the request that it grants, or 0.
    pub(super) async fn advance_turn(&mut self, granted: u64, at: Instant) -> anyhow::Result<()> {
        match &self.turn_request {
            Some(TurnRequest { id, changed: None }) if granted == *id => self.use_turn(*id).await?,
            Some(TurnRequest { changed: Some(changed), .. }) if at >= self.settled_at => {
                let is_any_link_down =
                    changed.iter().filter_map(|index| self.facts.nic(*index)).any(|nic| !nic.up);
                if is_any_link_down {
                    return Ok(());
                }
                tracing::info!("the links work after the node's turn");
                self.turn_request = None;
            }
            _ => return Ok(()),
        }
        self.publish().await;
        Ok(())
    }

    async fn use_turn(&mut self, id: u64) -> anyhow::Result<()> {
        let mut changed = self.waiting_interfaces().await;
        tracing::info!(interfaces = ?changed, "the node has its turn to attach or detach, which can reset these links");
        changed.retain(|index| self.facts.nic(*index).is_some_and(|nic| nic.up));
        self.datapath.call(|datapath| datapath.set_has_turn(true)).await?;
        self.reapply().await?;
        self.datapath.call(|datapath| datapath.set_has_turn(false)).await?;
        self.turn_request = Some(TurnRequest { id, changed: Some(changed) });
        self.settled_at = Instant::now() + SETTLE_TIME;
        Ok(())
    }

    async fn waiting_interfaces(&self) -> BTreeSet<u32> {
        self.datapath.call(|datapath| datapath.waiting_interfaces().clone()).await.unwrap_or_default()
    }
}
