//! Revocations of node certificates. They are committed to the store, so that every replica enforces them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sluice_plan::encode;

use crate::{Command, State};

/// Revokes all of a node's certificates from earlier series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The first valid series, which is higher than that of any certificate issued so far.
    pub series: u64,
    /// Unused, because a revocation never ends. Stored records have a value at this position.
    pub until: u64,
}

impl Revocation {
    /// Returns the command that commits this revocation. It supersedes the node's previous one.
    pub fn command(self, node: &str) -> Command {
        Command::PutBlob { key: key(node), bytes: encode(&self).into() }
    }

    fn decode(bytes: &Bytes) -> Revocation {
        // Fail closed: a damaged value or one from a later release locks the node out.
        sluice_plan::decode(bytes).unwrap_or(Revocation { series: u64::MAX, until: u64::MAX })
    }
}

impl State {
    /// Returns the first valid certificate series of a node, or 0 if nothing was revoked.
    pub fn series(&self, node: &str) -> u64 {
        self.blobs.get(&key(node)).map_or(0, |bytes| Revocation::decode(bytes).series)
    }

    /// Returns each revocation with its node's name.
    pub fn revocations(&self) -> impl Iterator<Item = (&str, Revocation)> {
        let blobs = self.blobs.range(KEY_PREFIX.to_owned()..);
        blobs.map_while(|(key, bytes)| Some((key.strip_prefix(KEY_PREFIX)?, Revocation::decode(bytes))))
    }
}

fn key(node: &str) -> String {
    format!("{KEY_PREFIX}{node}")
}

const KEY_PREFIX: &str = "revoked/";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_affects_only_its_node() {
        let revoked = |series| Revocation { series, until: series + 10 };
        let mut state = State::default();
        let commands = [
            Command::PutBlob { key: "revokee".into(), bytes: Bytes::new() },
            revoked(5).command("edge-1"),
            revoked(7).command("edge-1"),
            revoked(6).command("edge-10"),
            Command::PutBlob { key: "signer".into(), bytes: Bytes::new() },
        ];
        for (index, command) in (1..).zip(commands) {
            state = state.after(command, 1, index);
        }
        assert_eq!((state.series("edge-1"), state.series("edge-10"), state.series("edge")), (7, 6, 0));
        let all: Vec<_> = state.revocations().collect();
        assert_eq!(all, [("edge-1", revoked(7)), ("edge-10", revoked(6))]);
    }

    #[test]
    fn undecodable_revocation_locks_the_node_out() {
        let put = Command::PutBlob { key: key("edge-1"), bytes: Bytes::from_static(&[0xff]) };
        assert_eq!(State::default().after(put, 1, 1).series("edge-1"), u64::MAX);
    }
}
