//! Lets the feeds that select from one database share its memory.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use sluice_sets::Database;

/// The databases that are in use.
#[derive(Debug, Default)]
pub struct SharedDatabases(Mutex<Vec<Weak<Database>>>);

impl SharedDatabases {
    /// Replaces the database with an equal one that is in use, if there is one.
    pub fn share(&self, database: &mut Arc<Database>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|other| other.strong_count() > 0);
        let equal = known.iter().filter_map(Weak::upgrade).find(|other| **other == **database);
        match equal {
            Some(equal) => *database = equal,
            None => known.push(Arc::downgrade(database)),
        }
    }
}
