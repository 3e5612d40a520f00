//! A command that is too large for an entry of the log: its parts are agreed on before it, as blobs.

use std::collections::BTreeSet;

use bytes::Bytes;
use sluice_plan::{Hash, encode};

use crate::{Applied, Command, ProposeError, Raft, State};

/// Of one entry, so that heartbeats get through between them.
const PART: usize = Command::MAX_BYTES / 4;
/// More than replicas hand each other as one state.
const LARGEST: usize = 512 << 20;
const PARTS: &str = "part/";

fn key(of: Hash, number: u32) -> String {
    format!("{PARTS}{}/{number:08}", of.to_hex())
}

impl Raft {
    pub(crate) async fn write_in_parts(&self, command: &Command) -> Result<Applied, ProposeError> {
        let bytes = Bytes::from(encode(command));
        if bytes.len() > LARGEST {
            return Err(ProposeError::TooLarge { found: bytes.len(), limit: LARGEST });
        }
        // What another one left that was not agreed on to its end is forgotten, so there is one at a time.
        let _turn = self.inner.in_parts.lock().await;
        let left = self.state().borrow().parts();
        for key in left {
            self.write_one(Command::RemoveBlob { key }).await?;
        }
        let (of, mut parts) = (Hash::of(&bytes), 0);
        for part in bytes.chunks(PART) {
            self.write_one(Command::PutBlob { key: key(of, parts), bytes: bytes.slice_ref(part) }).await?;
            parts += 1;
        }
        self.write_one(Command::Whole { of, parts }).await
    }
}

impl State {
    fn parts(&self) -> Vec<String> {
        let parts = self.blobs.range(PARTS.to_owned()..).map(|(key, _)| key);
        parts.take_while(|key| key.starts_with(PARTS)).cloned().collect()
    }

    /// The command that these parts make up, if none is missing, and whether there were any; they are forgotten.
    pub(crate) fn take_whole(
        &mut self,
        of: Hash,
        parts: u32,
        touched: &mut BTreeSet<String>,
    ) -> (Option<Command>, bool) {
        // As far as they are there: any number may be named.
        let (keys, found): (Vec<String>, Vec<&[u8]>) = (0..parts)
            .map_while(|number| self.blobs.get_key_value(&key(of, number)))
            .map(|(key, part)| (key.clone(), &**part))
            .unzip();
        let whole = (found.len() == parts as usize).then(|| found.concat());
        let command = whole.filter(|bytes| Hash::of(bytes) == of);
        let command = command.and_then(|bytes| postcard::from_bytes(&bytes).ok());
        // One that holds others could be nested until its reader has no stack left.
        let command = command.filter(|command| !matches!(command, Command::Whole { .. }));
        (command, self.remove(keys, touched))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_parts_counts_once_and_as_a_whole() {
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
