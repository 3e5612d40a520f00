//! Detects a block list that was deleted but may still be enforced.
//!
//! The operator holds back a mass deletion, and a deleted set keeps its contents for the filters that use it.

use sluice_proto::v1::ListRequest;

use super::objects::NAME;
use super::store::Store;
use crate::args::Connection;
use crate::connect::connect;

/// Prints a warning and returns true if the set is gone while nodes may still drop its addresses.
pub async fn warn_if_enforced(connection: &Connection, store: &Store) -> anyhow::Result<bool> {
    let is_enforced = is_orphaned(store, operator_has_objects(connection)).await?;
    if is_enforced {
        eprintln!(
            "warning: the XdpAddressSet {NAME} was deleted, but nodes may still drop its addresses: restore it, or delete \
             the XdpFilter {NAME} too and check `kubectl sluice status`"
        );
    }
    Ok(is_enforced)
}

/// Asks the operator only if the store has neither object.
async fn is_orphaned(
    store: &Store,
    operator_has_objects: impl Future<Output = bool>,
) -> anyhow::Result<bool> {
    if store.has_set().await? {
        return Ok(false);
    }
    Ok(store.has_filter().await? || operator_has_objects.await)
}

/// Returns false if the operator is unreachable.
async fn operator_has_objects(connection: &Connection) -> bool {
    let Ok(mut operator) = connect(connection).await else { return false };
    let response = operator.list_policies(ListRequest { name: NAME.to_owned() }).await;
    response.is_ok_and(|response| !response.get_ref().policies.is_empty())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use jiff::Timestamp;

    use super::super::directory::DirectoryStore;
    use super::super::entries::Edit;
    use super::*;

    #[tokio::test]
    async fn a_deleted_set_counts_as_enforced_while_its_filter_or_the_operator_has_it() {
        let place = tempfile::tempdir().unwrap();
        let directory = || DirectoryStore::at(place.path().to_owned()).unwrap();
        let store = Store::Directory(directory());
        assert!(!is_orphaned(&store, ready(false)).await.unwrap());
        assert!(is_orphaned(&store, ready(true)).await.unwrap());
        std::fs::write(place.path().join("sluice-blocked-filter.yaml"), "").unwrap();
        assert!(is_orphaned(&store, ready(false)).await.unwrap());
        directory()
            .edit(NAME, &|bans| Edit::block(bans, &["192.0.2.7/32".parse()?], None, None, Timestamp::now()))
            .unwrap();
        assert!(!is_orphaned(&store, ready(true)).await.unwrap());
    }
}
