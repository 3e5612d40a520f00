//! Commits a command that is too large for a single log entry. Its chunks are committed first, as blobs.

use std::collections::BTreeSet;

use bytes::Bytes;
use sluice_plan::{Hash, encode};

use crate::{Applied, Command, ProposeError, Raft, State};

/// The chunk size in bytes. It is small enough for heartbeats to pass between chunks.
const PART_BYTES: usize = Command::MAX_BYTES / 4;
/// The size limit of a chunked command, in bytes.
const MAX_CHUNKED_BYTES: usize = 512 << 20;
const PART_PREFIX: &str = "part/";

fn key(command_hash: Hash, number: u32) -> String {
    format!("{PART_PREFIX}{}/{number:08}", command_hash.to_hex())
}

impl Raft {
    pub(crate) async fn write_in_parts(&self, command: &Command) -> Result<Applied, ProposeError> {
        let bytes = Bytes::from(encode(command));
        if bytes.len() > MAX_CHUNKED_BYTES {
            return Err(ProposeError::TooLarge { bytes: bytes.len(), limit: MAX_CHUNKED_BYTES });
        }
        // Only one chunked command runs at a time, so any existing chunks belong to an interrupted one and can be removed.
        let _guard = self.inner.in_parts.lock().await;
        let leftovers = self.state().borrow().parts();
        for key in leftovers {
            self.write_one(Command::RemoveBlob { key }).await?;
        }

        let hash = Hash::of(&bytes);
        let mut parts = 0;
        for part in bytes.chunks(PART_BYTES) {
            self.write_one(Command::PutBlob { key: key(hash, parts), bytes: bytes.slice_ref(part) }).await?;
            parts += 1;
        }
        self.write_one(Command::Whole { of: hash, parts }).await
    }
}

impl State {
    /// Returns the keys of all stored chunks.
    fn parts(&self) -> Vec<String> {
        let parts = self.blobs.range(PART_PREFIX.to_owned()..).map(|(key, _)| key);
        parts.take_while(|key| key.starts_with(PART_PREFIX)).cloned().collect()
    }

    /// Removes the chunks and reassembles their command. Returns the command if it is complete and valid, and whether any chunks
    /// were removed.
    pub(crate) fn take_whole(
        &mut self,
        hash: Hash,
        parts: u32,
        touched: &mut BTreeSet<String>,
    ) -> (Option<Command>, bool) {
        // Stop at the first missing chunk, because `parts` can be arbitrarily large.
        let (keys, chunks): (Vec<String>, Vec<&[u8]>) = (0..parts)
            .map_while(|number| self.blobs.get_key_value(&key(hash, number)))
            .map(|(key, part)| (key.clone(), &**part))
            .unzip();
        let is_complete = chunks.len() == parts as usize;
        let command = if is_complete { decode_whole(&chunks.concat(), hash) } else { None };
        let had_parts = self.remove(keys, touched);
        (command, had_parts)
    }
}

/// Returns `None` if the bytes do not have this hash, or are no valid command.
fn decode_whole(bytes: &[u8], hash: Hash) -> Option<Command> {
    if Hash::of(bytes) != hash {
        return None;
    }
    match postcard::from_bytes(bytes).ok()? {
        // Reject nesting, which could overflow the stack.
        Command::Whole { .. } => None,
        command => Some(command),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunked_command_applies_once_and_atomically() {
        let command =
            Command::PutBlob { key: "key".into(), bytes: Bytes::from_static(b"value") }.fenced_to(3);
        let bytes = Bytes::from(encode(&command));
        let of = Hash::of(&bytes);
        let (first, second) = bytes.split_at(5);
        let part =
            |number, bytes: &[u8]| Command::PutBlob { key: key(of, number), bytes: bytes.to_vec().into() };
        let whole = || Command::Whole { of, parts: 2 };
        let begun = State::default().after(part(0, first), 1, 1);
        let torn = begun.after(whole(), 3, 2);
        assert!(torn.blobs.is_empty(), "a part is missing: {torn:?}");

        let all = begun.after(part(1, second), 2, 2);
        let after = all.after(whole(), 3, 3);
        assert_eq!(after.blobs.iter().map(|(key, _)| key.as_str()).collect::<Vec<_>>(), ["key"]);
        assert_eq!(after.after(whole(), 3, 4), after, "once");
        assert!(all.after(whole(), 4, 3).blobs.is_empty(), "decided in another term");
    }
}
