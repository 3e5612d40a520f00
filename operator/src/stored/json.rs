//! Reads JSON whole or not at all, because a rule without one of its conditions would match too much.

use serde::Deserializer;
use serde::de::DeserializeOwned;

#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("unknown field {0}")]
    UnknownField(String),
    #[error("{0} is missing or damaged")]
    Damaged(String),
}

/// # Errors
/// The text is damaged, or a later release has written it.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    read_whole(&mut serde_json::Deserializer::from_slice(bytes))
}

/// # Errors
/// See [`decode`].
pub fn read_whole<'de, T: DeserializeOwned>(
    json: impl Deserializer<'de, Error = serde_json::Error>,
) -> Result<T, Unreadable> {
    let mut unknown_field = None;
    let value = serde_ignored::deserialize(json, |path| {
        unknown_field.get_or_insert_with(|| path.to_string());
    })?;
    match unknown_field {
        Some(path) => Err(Unreadable::UnknownField(path)),
        None => Ok(value),
    }
}
