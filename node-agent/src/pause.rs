//! Pauses all automatic dropping on this node, without the operator. A file in the state directory is the switch.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;
use tokio::sync::{mpsc, oneshot};

use crate::datapath_thread::DatapathHandle;

const FILE: &str = "paused";

/// Pauses or resumes the agent with this state directory. The setting survives restarts and reboots.
///
/// # Errors
/// The directory is missing or not writable.
pub fn set_paused(state: &Path, is_paused: bool) -> anyhow::Result<()> {
    anyhow::ensure!(
        state.is_dir(),
        "{} is no directory: give the agent's state directory with --state",
        state.display()
    );
    let path = state.join(FILE);
    let change = if is_paused { fs::write(&path, "") } else { fs::remove_file(&path) };
    let result = match change {
        // The agent was not paused.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    result
        .with_context(|| format!("cannot change {}: run this as root or as the agent's user", path.display()))
}

/// Follows the file. `reapply` makes the engine apply the plan again.
///
/// # Errors
/// The data plane's thread or the engine has stopped.
pub(crate) async fn follow(
    state: PathBuf,
    datapath: DatapathHandle,
    reapply: mpsc::Sender<oneshot::Sender<()>>,
) -> anyhow::Result<()> {
    let path = state.join(FILE);
    let mut is_paused = false;
    loop {
        if path.exists() != is_paused {
            is_paused = !is_paused;
            tracing::warn!(
                "automatic dropping is {} on this node",
                if is_paused { "paused" } else { "resumed" }
            );
            datapath.call(move |datapath| datapath.set_paused(is_paused)).await?;
            let (done, applied) = oneshot::channel();
            reapply.send(done).await.ok().context("the engine has stopped")?;
            applied.await.context("the engine has stopped")?;
        }
        let path = path.clone();
        datapath.clone().until(move |_| path.exists() != is_paused).await;
    }
}
