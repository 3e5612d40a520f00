//! Watches the ConfigMaps that address sets name. Each has its own watch, so the operator needs no access to any other.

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
    relist: watch::Receiver<u64>,
    watches: BTreeMap<Name, ConfigMapWatch>,
    lists: BTreeMap<Wanted, (Contents, ListState)>,
}

/// The last known contents of a ConfigMap.
#[derive(Clone, Debug, Default)]
enum Contents {
    #[default]
    Unread,
    Unreadable(String),
    Absent,
    Data(Arc<BTreeMap<String, Vec<u8>>>),
}

struct ConfigMapWatch {
    contents: watch::Receiver<Contents>,
    /// The last relist request that `contents` reflects.
    listed: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl Drop for ConfigMapWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ConfigMaps {
    /// Each new number in `relist` causes all ConfigMaps to be read again.
    pub fn new(client: Client, changed: mpsc::Sender<()>, relist: watch::Receiver<u64>) -> ConfigMaps {
        ConfigMaps { client, changed, relist, watches: BTreeMap::new(), lists: BTreeMap::new() }
    }

    /// Returns the last relist request that all ConfigMaps reflect.
    pub fn listed(&self) -> u64 {
        let listed = self.watches.values().map(|watch| watch.listed.load(Ordering::Acquire));
        listed.min().unwrap_or(u64::MAX)
    }

    /// Returns the state of each wanted list. It starts the watches that they need, and stops all others.
    pub fn states(&mut self, wanted: &BTreeSet<Wanted>) -> BTreeMap<ListRef, ListState> {
        let name = |(list, _): &Wanted| (list.namespace.clone(), list.name.clone());
        let names: BTreeSet<Name> = wanted.iter().map(name).collect();
        self.watches.retain(|name, _| names.contains(name));
        self.lists.retain(|list, _| wanted.contains(list));
        for name in names {
            let start_watch =
                || start_watch(self.client.clone(), &name, self.changed.clone(), self.relist.clone());
            self.watches.entry(name.clone()).or_insert_with(start_watch);
        }
        for list in wanted {
            let contents = self.watches[&name(list)].contents.borrow().clone();
            let (before, state) = self.lists.entry(list.clone()).or_default();
            if !before.is_same(&contents) {
                read(&contents, list, state);
                *before = contents;
            }
        }
        let state = |((list, reading), (_, state)): (&Wanted, &(Contents, ListState))| {
            let ConfigMapList { namespace, name, key } = list.clone();
            (reading.key(ListRef::ConfigMap { namespace, name, key }), state.clone())
        };
        self.lists.iter().map(state).collect()
    }
}

impl Contents {
    fn is_same(&self, other: &Contents) -> bool {
        match (self, other) {
            (Contents::Unread, Contents::Unread) | (Contents::Absent, Contents::Absent) => true,
            (Contents::Unreadable(left), Contents::Unreadable(right)) => left == right,
            (Contents::Data(left), Contents::Data(right)) => Arc::ptr_eq(left, right),
            _ => false,
        }
    }
}

const EMPTY_LIST_MESSAGE: &str = "the list is empty: if that is intended, write the line # none";

/// Reads a list from the data of a ConfigMap's manifest.
pub(crate) fn read_manifest(data: BTreeMap<String, Vec<u8>>, wanted: &Wanted) -> ListState {
    let mut state = ListState::default();
    read(&Contents::Data(Arc::new(data)), wanted, &mut state);
    state
}

/// Updates `state` from the contents of a ConfigMap. A fault keeps the last good list.
fn read(contents: &Contents, (wanted, reading): &Wanted, state: &mut ListState) {
    let was_filled = state.good.as_deref().is_some_and(has_entries);
    match list(contents, wanted.key.as_deref(), reading, was_filled) {
        Ok(list) => *state = ListState { good: Some(Arc::new(list)), ..ListState::default() },
        Err(fault) => state.fault = Some(fault),
    }
}

/// Reads one key, or each key on its own, since they may have different forms.
fn list(
    contents: &Contents,
    key: Option<&str>,
    reading: &Reading,
    was_filled: bool,
) -> Result<AddressList, String> {
    let data = match contents {
        Contents::Unread => return Err("has not been read yet".to_owned()),
        Contents::Unreadable(why) => return Err(why.clone()),
        Contents::Absent => {
            return Err("there is no such ConfigMap: create it, or remove the reference".to_owned());
        }
        Contents::Data(data) => data,
    };
    let packed: Vec<_> = data.iter().filter(|(name, _)| key.is_none_or(|key| key == *name)).collect();
    if key.is_some() && packed.is_empty() {
        let keys: Vec<&str> = data.keys().map(String::as_str).collect();
        return Err(format!("has no key of that name: write one of {}", keys.join(", ")));
    }
    let key_prefix =
        |name: &str| if key.is_none() && data.len() > 1 { format!("key {name}: ") } else { String::new() };
    // All values share the limit, because one ConfigMap can have a thousand of them.
    let mut bytes_left = MAX_FEED_BYTES;
    let mut values = Vec::new();
    for (name, bytes) in packed {
        let bytes = unpack(bytes, bytes_left).map_err(|error| format!("{}{error}", key_prefix(name)))?;
        bytes_left = bytes_left.saturating_sub(bytes.len() as u64);
        values.push((name, bytes));
    }
    // A failed download leaves such a value.
    if !values.is_empty() && values.iter().all(|(_, bytes)| is_blank(bytes)) {
        return Err(EMPTY_LIST_MESSAGE.to_owned());
    }
    let read = if reading.is_database { read_database } else { read_complete_list };
    let lists = values.iter().map(|(name, bytes)| {
        read(bytes, &reading.columns).map_err(|error| format!("{}{error}", key_prefix(name)))
    });
    let lists: Vec<AddressList> = lists.collect::<Result<_, _>>()?;
    let is_only_a_header = || {
        values.iter().any(|(_, bytes)| has_comment(bytes))
            && !values.iter().any(|(_, bytes)| is_declared_empty(bytes))
    };
    if was_filled && !lists.iter().any(has_entries) && is_only_a_header() {
        return Err(EMPTY_LIST_MESSAGE.to_owned());
    }
    Ok(AddressList::union(lists.iter()))
}

fn start_watch(
    client: Client,
    (namespace, name): &Name,
    changed: mpsc::Sender<()>,
    relist: watch::Receiver<u64>,
) -> ConfigMapWatch {
    let (sender, contents) = watch::channel(Contents::default());
    // A new watch starts at the current request, so that it does not lower `ConfigMaps::listed`.
    let listed = Arc::new(AtomicU64::new(*relist.borrow()));
    let completed_request = listed.clone();
    let current_request = relist.clone();
    let config = short_watches().fields(&format!("metadata.name={name}"));
    let api: Api<ConfigMap> = Api::namespaced(client, namespace);
    let mut stream = Box::pin(events(move || watch_objects(api.clone(), config.clone()), relist));
    let task = tokio::spawn(async move {
        let mut listing = None;
        let mut begun_request = 0;
        while let Some(event) = stream.next().await {
            let latest = match event {
                Ok(Event::Init) => {
                    listing = None;
                    begun_request = *current_request.borrow();
                    continue;
                }
                Ok(Event::InitApply(object)) => {
                    listing = Some(object);
                    continue;
                }
                Ok(Event::InitDone) => listing.take().map_or(Contents::Absent, data),
                Ok(Event::Apply(object)) => data(object),
                Ok(Event::Delete(_)) => Contents::Absent,
                Err(error) => match permission_error(&error) {
                    Some(why) => Contents::Unreadable(why),
                    // The last contents stay until the API server is back.
                    None => continue,
                },
            };
            sender.send_replace(latest);
            // A denied request also completes the relist.
            completed_request.fetch_max(begun_request, Ordering::Release);
            let _ = changed.try_send(());
        }
    });
    ConfigMapWatch { contents, listed, task }
}

fn permission_error(error: &watcher::Error) -> Option<String> {
    let (watcher::Error::InitialListFailed(kube::Error::Api(status))
    | watcher::Error::WatchStartFailed(kube::Error::Api(status))) = error
    else {
        return None;
    };
    let is_forbidden = status.code == 403;
    if !is_forbidden {
        return None;
    }
    let message = "RBAC does not allow the operator to read it: add its namespace to the Helm value \
                   addressSets.configMapNamespaces";
    Some(message.to_owned())
}

fn data(object: ConfigMap) -> Contents {
    let text = object.data.unwrap_or_default().into_iter().map(|(key, text)| (key, text.into_bytes()));
    let binary = object.binary_data.unwrap_or_default().into_iter().map(|(key, bytes)| (key, bytes.0));
    Contents::Data(Arc::new(text.chain(binary).collect()))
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

    fn contents(entries: &[(&str, &str)]) -> Contents {
        let entry = |(key, text): &(&str, &str)| ((*key).to_owned(), text.as_bytes().to_vec());
        Contents::Data(Arc::new(entries.iter().map(entry).collect()))
    }

    #[test]
    fn a_list_has_one_key_or_all_and_a_fault_keeps_its_last_version() {
        let both = contents(&[("a", "192.0.2.0/24"), ("b", "224.0.0.0/3")]);
        let (mut all, mut one) = (ListState::default(), ListState::default());
        read(&both, &wanted(None), &mut all);
        read(&both, &wanted(Some("b")), &mut one);
        let entries = |state: &ListState| state.good.as_ref().expect("read").entries;
        assert_eq!((entries(&all), entries(&one)), (2, 1));
        for (contents, key, says) in [
            (contents(&[("a", "192.0.2.0/24")]), Some("b"), "write one of a"),
            (contents(&[("b", "no list")]), Some("b"), "line 1: \"no list\""),
            (contents(&[("b", "\n")]), Some("b"), "the list is empty"),
            (contents(&[("b", "# Generated\n")]), Some("b"), "the list is empty"),
            (Contents::Absent, None, "there is no such ConfigMap"),
            (Contents::Unread, None, "not been read yet"),
        ] {
            read(&contents, &wanted(key), &mut one);
            assert!(one.fault.as_ref().expect("a fault").contains(says), "{one:?}");
            assert_eq!(entries(&one), 1);
        }
        read(&both, &wanted(Some("b")), &mut one);
        assert_eq!(one.fault, None);
    }
}
