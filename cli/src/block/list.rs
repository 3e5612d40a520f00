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
    let names = if main.as_ref().is_some_and(parts::is_divided) { parts::all() } else { Vec::new() };
    let others = try_join_all(names.iter().map(|name| store.read(name))).await?;
    Ok(std::iter::once(main).chain(others).flat_map(|set| bans(set.as_ref())).flatten().collect())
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
        match store.edit(NAME, &|bans| Edit::block(bans, addresses, expires, reason, Timestamp::now())).await
        {
            Err(error) if error.is::<Full>() => divide(store).await?,
            result => return result,
        }
    } else if !has_all_parts(store).await? {
        eprintln!("warning: a part of the XdpAddressSet {NAME} was deleted, and its blocks are lost");
        divide(store).await?;
    }
    let (earlier, mut by_part) = (bans(main.as_ref()), BTreeMap::<String, Vec<IpNet>>::new());
    addresses.iter().for_each(|prefix| by_part.entry(parts::of(prefix)).or_default().push(*prefix));
    let add = async |name: &str, addresses: &[IpNet]| {
        let editor = |bans: &[Option<Ban>]| {
            let mut edit = Edit::block(bans, addresses, expires, reason, Timestamp::now())?;
            edit.inherit_reasons(&earlier, Timestamp::now());
            Ok(edit)
        };
        store.edit(name, &editor).await
    };
    let added = merge(join_all(by_part.iter().map(|(name, addresses)| add(name, addresses))).await)?;
    // The replaced blocks go last, so that no address is free in between.
    let remove = |bans: &[Option<Ban>]| Edit::unblock(bans, addresses, reason, Timestamp::now());
    let is_needed = !remove(&earlier)?.is_empty();
    let rest = if is_needed { store.edit(NAME, &remove).await? } else { Edit::default().outcome(earlier) };
    Ok(rest.merge(added))
}

/// Applies an edit to every set of the list.
pub async fn edit_all(store: &Store, editor: Editor<'_>) -> anyhow::Result<Outcome> {
    let main = store.edit(NAME, editor).await?;
    if !store.read(NAME).await?.as_ref().is_some_and(parts::is_divided) {
        return Ok(main);
    }
    let names = parts::all();
    Ok(main.merge(merge(join_all(names.iter().map(|name| store.edit(name, editor))).await)?))
}

/// One missing part makes the operator reject the whole list.
async fn has_all_parts(store: &Store) -> anyhow::Result<bool> {
    let names = parts::all();
    Ok(try_join_all(names.iter().map(|name| store.exists(name))).await?.into_iter().all(|exists| exists))
}

/// Creates the parts. The main set changes last, so an interrupted call leaves a valid list and the next one completes the work.
async fn divide(store: &Store) -> anyhow::Result<()> {
    for stage in parts::stages() {
        try_join_all(stage.iter().map(|(name, included)| store.include(name, included))).await?;
    }
    Ok(())
}

fn merge(outcomes: Vec<anyhow::Result<Outcome>>) -> anyhow::Result<Outcome> {
    outcomes.into_iter().try_fold(Outcome::default(), |all, one| Ok(all.merge(one?)))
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

        let (total, expires) = (MAX_SET_ENTRIES + 100, Some(Timestamp::constant(4_000_000_000, 0)));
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
