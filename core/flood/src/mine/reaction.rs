//! The attacked node's reactions to sampled packets. Samples from captures and switches have none.

use serde::{Deserialize, Serialize};

/// A group counts as unknown if it has at least this many unknown reactions for each known one.
const UNKNOWN_PER_KNOWN: u64 = 4;
/// A group counts as answered if one in this many of its known reactions is an answer.
const ANSWERED_ONE_IN: u64 = 8;

/// The node's reaction to one packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reaction {
    #[default]
    Unknown,
    /// The node had sent on the flow before the packet arrived.
    Wanted,
    /// The packet began a connection or a conversation.
    Accepted,
    /// The node answered once. The source may be forged.
    Answered,
    Unanswered,
    /// The node sent a RST or an ICMP error.
    Rejected,
    /// The node's own defence dropped the packet. The reactions to the packets that got through stand for it.
    Prevented,
}

impl Reaction {
    /// Whether the packet belongs to a flow that no mitigation may drop.
    pub fn is_welcome(self) -> bool {
        matches!(self, Reaction::Wanted | Reaction::Accepted)
    }

    /// Whether the node has sent anything about the packet's flow.
    pub fn is_visible(self) -> bool {
        !matches!(self, Reaction::Unknown | Reaction::Unanswered | Reaction::Prevented)
    }

    pub(crate) fn is_ignored_or_rejected(self) -> bool {
        matches!(self, Reaction::Unanswered | Reaction::Rejected)
    }

    pub(crate) fn is_reply(self) -> bool {
        self.is_welcome() || self == Reaction::Answered
    }
}

/// The number of samples with each reaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactionCounts {
    pub answered: u64,
    pub unanswered: u64,
    pub rejected: u64,
    pub unknown: u64,
}

impl ReactionCounts {
    /// Returns the reaction that stands for the whole group. A small share of answers is enough, because those may go to clients.
    pub fn typical(&self) -> Reaction {
        let known = self.answered + self.unanswered + self.rejected;
        if known * UNKNOWN_PER_KNOWN <= self.unknown {
            Reaction::Unknown
        } else if self.answered * ANSWERED_ONE_IN >= known {
            Reaction::Answered
        } else if self.rejected * 2 > known {
            Reaction::Rejected
        } else {
            Reaction::Unanswered
        }
    }
}

impl FromIterator<Reaction> for ReactionCounts {
    fn from_iter<T: IntoIterator<Item = Reaction>>(reactions: T) -> ReactionCounts {
        let mut counts = ReactionCounts::default();
        for reaction in reactions {
            match reaction {
                Reaction::Prevented => {}
                Reaction::Unknown => counts.unknown += 1,
                Reaction::Wanted | Reaction::Accepted | Reaction::Answered => counts.answered += 1,
                Reaction::Unanswered => counts.unanswered += 1,
                Reaction::Rejected => counts.rejected += 1,
            }
        }
        counts
    }
}
