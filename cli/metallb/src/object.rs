//! One input object, with its notes and a record of the fields that were read.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{Error, Note};

const MAX_NAME_CHARS: usize = 63;
/// Holds MetalLB's kind, so that `kubectl apply -l` can apply the pools before the peers.
const LABEL: &str = "sluice.dev/imported-from";

#[derive(Default)]
pub struct Object {
    /// The file and line, or another description of the object's source.
    pub place: String,
    pub kind: String,
    pub name: String,
    pub namespace: Option<String>,
    pub read_paths: RefCell<BTreeSet<String>>,
    pub value: Value,
    pub notes: RefCell<Vec<Note>>,
}

impl Object {
    pub fn id(&self) -> String {
        match self.kind.as_str() {
            _ if self.name.is_empty() => self.kind.clone(),
            "Service" => format!("Service/{}/{}", self.namespace.as_deref().unwrap_or("default"), self.name),
            kind => format!("{kind}/{}", self.name),
        }
    }

    pub fn error(&self, field: &str, message: &str) -> Error {
        Error::new(&format!("{}: {}: {field}: {message}", self.place, self.id()))
    }

    pub fn note(&self, field: &str, difference: &str, action: &str) {
        self.notes.borrow_mut().push(Note::new(&self.id(), field, difference, action));
    }

    pub fn take_notes(&self) -> Vec<Note> {
        self.notes.take()
    }

    /// Cuts a list to Sluice's limit, with a note.
    pub fn at_most<T>(&self, limit: usize, field: &str, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        if items.len() > limit {
            let difference = format!("Sluice takes only the first {limit} of {} entries", items.len());
            self.note(field, &difference, "choose the entries that you need, or split the object");
            items.truncate(limit);
        }
        items
    }

    /// Returns the name in Sluice. A long name is cut, and ends with its FNV-1a hash to stay distinct.
    pub fn new_name(&self) -> String {
        if self.name.len() <= MAX_NAME_CHARS {
            return self.name.clone();
        }
        let suffix = format!("-{:08x}", fnv1a(&self.name));
        format!("{}{suffix}", self.name[..MAX_NAME_CHARS - suffix.len()].trim_end_matches('.'))
    }

    /// Returns Sluice's object, without the null fields and empty lists of `spec`.
    pub fn converted(&self, kind: &str, mut spec: Value) -> Value {
        let name = self.new_name();
        if name != self.name {
            let difference = format!("Sluice allows {MAX_NAME_CHARS} characters, so the new name is {name}");
            self.note("metadata.name", &difference, "update annotations and scripts that use the name");
        }
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|_, value| !value.is_null() && *value != json!([]));
        }
        let metadata = json!({"name": name, "labels": {LABEL: self.kind}});
        json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
    }
}

/// Returns the 32-bit FNV-1a hash.
fn fnv1a(text: &str) -> u32 {
    const OFFSET_BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    text.bytes().fold(OFFSET_BASIS, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(PRIME))
}
