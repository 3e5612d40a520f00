//! ConfigMaps that address sets name: each is watched alone, so that no other is read or needs to be readable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::Api;
use kube::runtime::watcher as watch_objects;
use kube::runtime::watcher::{self, Event};
use sluice_crds::{ConfigMapList, MAX_FEED_BYTES};
use sluice_policy::ListRef;
use sluice_sets::{AddressList, ListState, is_blank, read_complete_list, read_database, unpack};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::reflector::events;
use super::short_watches;
use crate::emptied::{has_comment, has_entries, is_declared_empty};
use crate::reading::Reading;

/// Namespace and name.
type Name = (String, String);
/// A list, and the settings of its set.
type Wanted = (ConfigMapList, Reading);

pub struct ConfigMaps {
    client: Client,
    changed: mpsc::Sender<()>,
    asked: watch::Receiver<u64>,
    followed: BTreeMap<Name, Followed>,
    lists: BTreeMap<Wanted, (Found, ListState)>,
}

/// What is known of one.
#[derive(Clone, Debug, Default)]
enum Found {
    #[default]
    Unread,
    Unreadable(String),
    Absent,
    Data(Arc<BTreeMap<String, Vec<u8>>>),
}

struct Followed {
    found: watch::Receiver<Found>,
    /// The last request that it was read for.
    listed: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ConfigMaps {
    /// Each number that is `asked` with has them read anew.
    pub fn new(client: Client, changed: mpsc::Sender<()>, asked: watch::Receiver<u64>) -> ConfigMaps {
        ConfigMaps { client, changed, asked, followed: BTreeMap::new(), lists: BTreeMap::new() }
    }

    /// The last request that all of them were read for.
    pub fn listed(&self) -> u64 {
        let listed = self.followed.values().map(|one| one.listed.load(Ordering::Acquire));
        listed.min().unwrap_or(u64::MAX)
    }

    /// The state of each list; from now on these are followed, and no others.
    pub fn states(&mut self, wanted: &BTreeSet<Wanted>) -> BTreeMap<ListRef, ListState> {
        let name = |(list, _): &Wanted| (list.namespace.clone(), list.name.clone());
        let names: BTreeSet<Name> = wanted.iter().map(name).collect();
        self.followed.retain(|name, _| names.contains(name));
        self.lists.retain(|list, _| wanted.contains(list));
        for name in names {
            let follow = || follow(self.client.clone(), &name, self.changed.clone(), self.asked.clone());
            self.followed.entry(name.clone()).or_insert_with(follow);
        }
        for list in wanted {
            let found = self.followed[&name(list)].found.borrow().clone();
            let (before, state) = self.lists.entry(list.clone()).or_default();
            if !before.same(&found) {
                read(&found, list, state);
                *before = found;
            }
        }
        let state = |((list, reading), (_, state)): (&Wanted, &(Found, ListState))| {
            let ConfigMapList { namespace, name, key } = list.clone();
            (reading.key(ListRef::ConfigMap { namespace, name, key }), state.clone())
        };
        self.lists.iter().map(state).collect()
    }
}

impl Found {
    fn same(&self, other: &Found) -> bool {
        match (self, other) {
            (Found::Unread, Found::Unread) | (Found::Absent, Found::Absent) => true,
            (Found::Unreadable(one), Found::Unreadable(two)) => one == two,
            (Found::Data(one), Found::Data(two)) => Arc::ptr_eq(one, two),
            _ => false,
        }
    }
}

const EMPTY: &str = "the list is empty: if that is intended, write the line # none";

/// Reads a list from the data of a ConfigMap's manifest.
pub(crate) fn read_manifest(data: BTreeMap<String, Vec<u8>>, wanted: &Wanted) -> ListState {
    let mut state = ListState::default();
    read(&Found::Data(Arc::new(data)), wanted, &mut state);
    state
}

/// A fault keeps the last good list.
fn read(found: &Found, (wanted, reading): &Wanted, state: &mut ListState) {
    let was_filled = state.good.as_deref().is_some_and(has_entries);
    match list(found, wanted.key.as_deref(), reading, was_filled) {
        Ok(list) => *state = ListState { good: Some(Arc::new(list)), ..ListState::default() },
        Err(fault) => state.fault = Some(fault),
    }
}

/// Reads one key, or each key on its own, since they may have different forms.
fn list(
    found: &Found,
    key: Option<&str>,
    reading: &Reading,
    was_filled: bool,
) -> Result<AddressList, String> {
    let data = match found {
        Found::Unread => return Err("has not been read yet".to_owned()),
        Found::Unreadable(why) => return Err(why.clone()),
        Found::Absent => {
            return Err("there is no such ConfigMap: create it, or remove the reference".to_owned());
        }
        Found::Data(data) => data,
    };
    let values: Vec<_> = data.iter().filter(|(name, _)| key.is_none_or(|key| key == *name)).collect();
    if key.is_some() && values.is_empty() {
        let keys: Vec<&str> = data.keys().map(String::as_str).collect();
        return Err(format!("has no key of that name: write one of {}", keys.join(", ")));
    }
    let place =
        |name: &str| if key.is_none() && data.len() > 1 { format!("key {name}: ") } else { String::new() };
    // All values share the limit, because one ConfigMap can have a thousand of them.
    let (packed, mut values, mut room) = (values, Vec::new(), MAX_FEED_BYTES);
    for (name, bytes) in packed {
        let bytes = unpack(bytes, room).map_err(|error| format!("{}{error}", place(name)))?;
        room = room.saturating_sub(bytes.len() as u64);
        values.push((name, bytes));
    }
    // A failed download leaves such a value.
    if !values.is_empty() && values.iter().all(|(_, bytes)| is_blank(bytes)) {
        return Err(EMPTY.to_owned());
    }
    let read = if reading.is_database { read_database } else { read_complete_list };
    let lists = values.iter().map(|(name, bytes)| {
        read(bytes, &reading.columns).map_err(|error| format!("{}{error}", place(name)))
    });
    let lists: Vec<AddressList> = lists.collect::<Result<_, _>>()?;
    let is_only_a_header = || {
        values.iter().any(|(_, bytes)| has_comment(bytes))
            && !values.iter().any(|(_, bytes)| is_declared_empty(bytes))
    };
    if was_filled && !lists.iter().any(has_entries) && is_only_a_header() {
        return Err(EMPTY.to_owned());
    }
    Ok(AddressList::union(lists.iter()))
}

fn follow(
    client: Client,
    (namespace, name): &Name,
    changed: mpsc::Sender<()>,
    asked: watch::Receiver<u64>,
) -> Followed {
    let (sender, found) = watch::channel(Found::default());
    // One that is followed from now on takes nothing back of what the others were read for.
    let listed = Arc::new(AtomicU64::new(*asked.borrow()));
    let (note, request) = (listed.clone(), asked.clone());
    let config = short_watches().fields(&format!("metadata.name={name}"));
    let api: Api<ConfigMap> = Api::namespaced(client, namespace);
    let mut stream = Box::pin(events(move || watch_objects(api.clone(), config.clone()), asked));
    let task = tokio::spawn(async move {
        let (mut listing, mut begun) = (None, 0);
        while let Some(event) = stream.next().await {
            let now = match event {
                Ok(Event::Init) => {
                    (listing, begun) = (None, *request.borrow());
                    continue;
                }
                Ok(Event::InitApply(object)) => {
                    listing = Some(object);
                    continue;
                }
                Ok(Event::InitDone) => listing.take().map_or(Found::Absent, data),
                Ok(Event::Apply(object)) => data(object),
                Ok(Event::Delete(_)) => Found::Absent,
                Err(error) => match refused(&error) {
                    Some(why) => Found::Unreadable(why),
                    // What was read stays until the API server is back.
                    None => continue,
                },
            };
            sender.send_replace(now);
            // That it may not be read is an answer, too.
            note.fetch_max(begun, Ordering::Release);
            let _ = changed.try_send(());
        }
    });
    Followed { found, listed, task }
}

fn refused(error: &watcher::Error) -> Option<String> {
    let (watcher::Error::InitialListFailed(kube::Error::Api(status))
    | watcher::Error::WatchStartFailed(kube::Error::Api(status))) = error
    else {
        return None;
    };
    (status.code == 403).then(|| {
        "RBAC does not allow the operator to read it: add its namespace to the Helm value \
         addressSets.configMapNamespaces"
            .to_owned()
    })
}

fn data(object: ConfigMap) -> Found {
    let text = object.data.unwrap_or_default().into_iter().map(|(key, text)| (key, text.into_bytes()));
    let binary = object.binary_data.unwrap_or_default().into_iter().map(|(key, bytes)| (key, bytes.0));
    Found::Data(Arc::new(text.chain(binary).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(key: Option<&str>) -> Wanted {
        let key = key.map(str::to_owned);
        (
            ConfigMapList { namespace: "security".to_owned(), name: "lists".to_owned(), key },
            Reading::default(),
        )
    }

    fn found(entries: &[(&str, &str)]) -> Found {
        let entry = |(key, text): &(&str, &str)| ((*key).to_owned(), text.as_bytes().to_vec());
        Found::Data(Arc::new(entries.iter().map(entry).collect()))
    }

    #[test]
    fn one_key_or_all_of_them_are_a_list_and_a_fault_keeps_what_was_read() {
        let both = found(&[("a", "192.0.2.0/24"), ("b", "224.0.0.0/3")]);
        let (mut all, mut one) = (ListState::default(), ListState::default());
        read(&both, &wanted(None), &mut all);
        read(&both, &wanted(Some("b")), &mut one);
        let entries = |state: &ListState| state.good.as_ref().expect("read").entries;
        assert_eq!((entries(&all), entries(&one)), (2, 1));
        for (found, key, says) in [
            (found(&[("a", "192.0.2.0/24")]), Some("b"), "write one of a"),
            (found(&[("b", "no list")]), Some("b"), "line 1: \"no list\""),
            (found(&[("b", "\n")]), Some("b"), "the list is empty"),
            (found(&[("b", "# Generated\n")]), Some("b"), "the list is empty"),
            (Found::Absent, None, "there is no such ConfigMap"),
            (Found::Unread, None, "not been read yet"),
        ] {
            read(&found, &wanted(key), &mut one);
            assert!(one.fault.as_ref().expect("a fault").contains(says), "{one:?}");
            assert_eq!(entries(&one), 1);
        }
        read(&both, &wanted(Some("b")), &mut one);
        assert_eq!(one.fault, None);
    }
}
