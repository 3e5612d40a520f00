//! Typed values in the raft store's key-value table.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sluice_plan::{decode, encode};

/// A value under a fixed key, encoded by position. [`State::blob`](crate::State::blob) reads it.
pub trait Blob: Serialize + DeserializeOwned + Default + Send + Sync + 'static {
    const KEY: &'static str;

    /// Returns the key and bytes to commit.
    fn entry(&self) -> (String, Bytes) {
        (Self::KEY.to_owned(), encode(self).into())
    }
}

type Decoded = (Bytes, Arc<dyn Any + Send + Sync>);

/// The last decoded value of each key, because thousands of streams read it after every update. It is not part of the
/// replicated state, so all caches compare equal.
#[derive(Clone, Default)]
pub struct BlobCache(Arc<Mutex<BTreeMap<&'static str, Decoded>>>);

impl BlobCache {
    /// Returns the default for bytes that do not decode.
    pub(crate) fn get<T: Blob>(&self, bytes: &Bytes) -> Arc<T> {
        // No code that can panic runs under the lock.
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The cache holds on to the bytes, so the same address means the same contents.
        if let Some((cached_bytes, value)) = cache.get(T::KEY)
            && std::ptr::eq(&**cached_bytes, &**bytes)
            && let Ok(value) = value.clone().downcast()
        {
            return value;
        }
        let value = Arc::new(decode::<T>(bytes).unwrap_or_default());
        cache.insert(T::KEY, (bytes.clone(), value.clone()));
        value
    }
}

impl PartialEq for BlobCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for BlobCache {}

impl fmt::Debug for BlobCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlobCache").finish_non_exhaustive()
    }
}
