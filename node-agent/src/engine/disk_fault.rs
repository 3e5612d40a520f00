//! Writes the state to disk again after a fault, and keeps a restart from undoing the active plan meanwhile.

use tokio::task::spawn_blocking;

use super::Engine;
use crate::plan::commit_confirm::Confirmation;

impl Engine {
    /// Tries the disk again if the state is only in memory.
    pub(super) async fn save_state(&self) -> anyhow::Result<()> {
        if self.store.fault().is_none() {
            return Ok(());
        }
        let store = self.store.clone();
        match spawn_blocking(move || store.save()).await? {
            Ok(()) => self.note_unsaved_plan().await?,
            Err(error) => tracing::debug!(%error, "the disk still fails"),
        }
        Ok(())
    }

    /// Tells the next agent whether to leave the attached programs alone, because the disk has an older plan.
    ///
    /// An unconfirmed plan is not spared. The next agent could not roll it back.
    pub(super) async fn note_unsaved_plan(&self) -> anyhow::Result<()> {
        // Without a plan, the programs and the note are those of an earlier agent.
        if self.applied.epoch().is_none() {
            return Ok(());
        }
        let is_unconfirmed = matches!(self.confirmation, Some(Confirmation::Pending { .. }));
        let is_unsaved = self.store.fault().is_some() && !is_unconfirmed;
        self.datapath.call(move |datapath| datapath.note_unsaved_plan(is_unsaved)).await?;
        Ok(())
    }
}
