//! Sends statuses and events to either the Kubernetes API server or, in directory mode, files and the log.

use std::collections::BTreeMap;

use serde_json::Value;
use sluice_index::ObjectKey;
use sluice_status::Event;
use sluice_status::writer::ExistingStatus;
use sluice_status::writer::directory::DirectoryWriter;
use sluice_status::writer::kubernetes::KubernetesWriter;

pub enum StatusSink {
    Directory(DirectoryWriter),
    Kubernetes(Box<KubernetesWriter>),
    #[cfg(test)]
    Nowhere,
}

impl StatusSink {
    pub async fn existing(&self) -> anyhow::Result<BTreeMap<ObjectKey, ExistingStatus>> {
        Ok(match self {
            StatusSink::Directory(writer) => writer.existing()?,
            StatusSink::Kubernetes(writer) => writer.existing().await?,
            #[cfg(test)]
            StatusSink::Nowhere => BTreeMap::new(),
        })
    }

    /// Returns false if the object is gone.
    pub async fn write(&self, key: &ObjectKey, uid: &str, status: &Value) -> anyhow::Result<bool> {
        match self {
            StatusSink::Directory(writer) => writer.write(key, status)?,
            StatusSink::Kubernetes(writer) => return Ok(writer.write(key, uid, status).await?),
            #[cfg(test)]
            StatusSink::Nowhere => {}
        }
        Ok(true)
    }

    /// Creates an object of a kind that the operator writes. Returns its uid, which is empty for a file.
    pub async fn create(&self, key: &ObjectKey) -> anyhow::Result<String> {
        match self {
            StatusSink::Kubernetes(writer) => Ok(writer.create(key).await?),
            _ => Ok(String::new()),
        }
    }

    /// Removes a status file, or an object that the operator created.
    pub async fn remove(&self, key: &ObjectKey) -> anyhow::Result<()> {
        match self {
            StatusSink::Directory(writer) => Ok(writer.remove(key)?),
            StatusSink::Kubernetes(writer) if !key.kind.is_declared() => Ok(writer.delete(key).await?),
            _ => Ok(()),
        }
    }

    /// Writes a Kubernetes Event, or a log line in directory mode.
    pub async fn emit(&self, event: &Event) -> anyhow::Result<()> {
        match self {
            StatusSink::Kubernetes(writer) => Ok(writer.emit(event).await?),
            _ => {
                let Event { object, warning, reason, action, note, .. } = event;
                tracing::info!(%object, warning, reason, action, "{note}");
                Ok(())
            }
        }
    }

    pub fn write_problems(&self, problems: &[String]) {
        if let StatusSink::Directory(writer) = self
            && let Err(error) = writer.write_problems(problems)
        {
            tracing::warn!(%error, "cannot write the list of problems");
        }
    }

    /// Removes the status files after a loss of leadership, because they would go stale. In a cluster, the new leader takes
    /// over the statuses.
    pub fn retire(&self) {
        if let StatusSink::Directory(writer) = self
            && let Err(error) = writer.clear()
        {
            tracing::error!(%error, "cannot remove stale statuses");
        }
    }
}
