//! Reads and edits the whole block list: the main set and, once that has been full, its parts.

use std::collections::BTreeMap;

use futures::future::{join_all, try_join_all};
use ipnet::IpNet;
use jiff::Timestamp;
use sluice_crds::XdpAddressSet;

use super::entries::{Ban, Edit, Editor, Full, Outcome};
use super::objects::NAME;
use super::parts;
use super::store::Store;

/// Returns all valid entries.
pub async fn read(store: &Store) -> anyhow::Result<Vec<Ban>> {
    let main = store.read(NAME).await?;
    let part_names = if main.as_ref().is_some_and(parts::is_divided) { parts::all() } else { Vec::new() };
    let part_sets = try_join_all(part_names.iter().map(|name| store.read(name))).await?;

    let mut valid = Vec::new();
    for set in std::iter::once(main).chain(part_sets) {
        valid.extend(bans(set.as_ref()).into_iter().flatten());
    }
    Ok(valid)
}

/// Blocks the addresses as [`Edit::block`] does. The outcome covers only the sets that can hold them.
pub async fn block(
    store: &Store,
    addresses: &[IpNet],
    expires: Option<Timestamp>,
    reason: Option<&str>,
) -> anyhow::Result<Outcome> {
    let main = store.read(NAME).await?;
    if !main.as_ref().is_some_and(parts::is_divided) {
        let editor = |bans: &[Option<Ban>]| Edit::block(bans, addresses, expires, reason, Timestamp::now());
        match store.edit(NAME, &editor).await {
            Err(error) if error.is::<Full>() => divide(store).await?,
            result => return result,
        }
    } else if !has_all_parts(store).await? {
        eprintln!("warning: a part of the XdpAddressSet {NAME} was deleted, and its blocks are lost");
        divide(store).await?;
    }
    block_in_parts(store, bans(main.as_ref()), addresses, expires, reason).await
}

/// Adds the blocks to their parts, and removes the blocks that they replace from the main set, whose entries are `main_bans`.
async fn block_in_parts(
    store: &Store,
    main_bans: Vec<Option<Ban>>,
    addresses: &[IpNet],
    expires: Option<Timestamp>,
    reason: Option<&str>,
) -> anyhow::Result<Outcome> {
    let mut by_part = BTreeMap::<String, Vec<IpNet>>::new();
    for prefix in addresses {
        by_part.entry(parts::of(prefix)).or_default().push(*prefix);
    }
    let add = async |name: &str, addresses: &[IpNet]| {
        let editor = |bans: &[Option<Ban>]| {
            let mut edit = Edit::block(bans, addresses, expires, reason, Timestamp::now())?;
            edit.inherit_reasons(&main_bans, Timestamp::now());
            Ok(edit)
        };
        store.edit(name, &editor).await
    };
    let outcomes = join_all(by_part.iter().map(|(name, addresses)| add(name, addresses))).await;
    let added = merge(outcomes)?;

    // The replaced blocks are removed last, so that no address is unblocked in between.
    let remove = |bans: &[Option<Ban>]| Edit::unblock(bans, addresses, reason, Timestamp::now());
    let main_outcome = if remove(&main_bans)?.is_empty() {
        Edit::default().outcome(main_bans)
    } else {
        store.edit(NAME, &remove).await?
    };
    Ok(main_outcome.merge(added))
}

/// Applies an edit to every set of the list.
pub async fn edit_all(store: &Store, editor: Editor<'_>) -> anyhow::Result<Outcome> {
    let main = store.edit(NAME, editor).await?;
    if !store.read(NAME).await?.as_ref().is_some_and(parts::is_divided) {
        return Ok(main);
    }
    let names = parts::all();
    let part_outcomes = join_all(names.iter().map(|name| store.edit(name, editor))).await;
    Ok(main.merge(merge(part_outcomes)?))
}

/// One missing part makes the operator reject the whole list.
async fn has_all_parts(store: &Store) -> anyhow::Result<bool> {
    let names = parts::all();
    let exists = try_join_all(names.iter().map(|name| store.exists(name))).await?;
    Ok(!exists.contains(&false))
}

/// Creates the parts. The main set changes last, so an interrupted call leaves a valid list and the next one completes the work.
async fn divide(store: &Store) -> anyhow::Result<()> {
    for stage in parts::stages() {
        try_join_all(stage.iter().map(|(name, included)| store.include(name, included))).await?;
    }
    Ok(())
}

fn merge(outcomes: Vec<anyhow::Result<Outcome>>) -> anyhow::Result<Outcome> {
    let mut merged = Outcome::default();
    for outcome in outcomes {
        merged = merged.merge(outcome?);
    }
    Ok(merged)
}

fn bans(set: Option<&XdpAddressSet>) -> Vec<Option<Ban>> {
    set.iter().flat_map(|set| &set.spec.entries).map(Ban::parse).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use sluice_crds::MAX_SET_ENTRIES;
    use sluice_index::Index;
    use sluice_source::directory::Directory;

    use super::super::directory::DirectoryStore;
    use super::*;

    fn hosts(numbers: std::ops::Range<usize>) -> Vec<IpNet> {
        numbers.map(|host| IpAddr::from(Ipv4Addr::from(0xc612_0000 + 2 * host as u32)).into()).collect()
    }

    #[tokio::test]
    async fn a_list_that_outgrows_its_set_keeps_each_block_once_and_survives_a_deleted_part() {
        let place = tempfile::tempdir().unwrap();
        let store = Store::Directory(DirectoryStore::at(place.path().to_owned()).unwrap());
        block(&store, &hosts(0..MAX_SET_ENTRIES), None, Some("old")).await.unwrap();
        assert_eq!(std::fs::read_dir(&place).unwrap().count(), 1);

        let total = MAX_SET_ENTRIES + 100;
        let expires = Some(Timestamp::constant(4_000_000_000, 0));
        let outcome = block(&store, &hosts(MAX_SET_ENTRIES - 10..total), expires, None).await.unwrap();
        assert_eq!(outcome.replaced(Timestamp::now()).len(), 10);
        let all = read(&store).await.unwrap();
        let renewed = all.iter().filter(|ban| ban.expires.is_some() && ban.reason.as_deref() == Some("old"));
        assert_eq!((all.len(), renewed.count()), (total, 10));

        let part = parts::of(&hosts(total..total + 1)[0]);
        let lost = bans(store.read("sluice-blocked-05").await.unwrap().as_ref()).len();
        assert_ne!(part, "sluice-blocked-05");
        std::fs::remove_file(place.path().join("sluice-blocked-05.json")).unwrap();
        block(&store, &hosts(total..total + 1), None, None).await.unwrap();
        let total = total + 1 - lost;

        let mut index = Index::default();
        let desired = Directory::new(place.path()).read().unwrap();
        assert!(desired.problems.is_empty(), "{:?}", desired.problems);
        index.update(desired.into());
        assert_eq!(index.snapshot().sets[NAME].addresses.len(), total);

        let outcome =
            edit_all(&store, &|bans| Ok(Edit::unblock_all(bans, None, Timestamp::now()))).await.unwrap();
        assert_eq!((outcome.removed.len(), read(&store).await.unwrap().len()), (total, 0));
    }
}
