//! Finds packet patterns that are frequent in an attack sample and absent from a baseline. The module does no I/O.
//!
//! [`mine`] repeats these steps until nothing notable is left:
//!
//! 1. `seeds` proposes starting points: reflection vectors, abnormal packets, then plain protocols.
//! 2. `closure` adds the fields that nearly all matching samples share.
//! 3. `safety` accepts the candidate or names a reason against it.
//! 4. `refine` splits a refused candidate into narrower ones, and `search` tries the largest first. The splits include
//!    the DNS names from `subdomains` and `reflected_dns`, and the p0f signatures from `signature`.
//! 5. The samples that the accepted pattern matches are removed.

mod analysis;
mod baseline;
mod candidate;
mod clients;
mod closure;
mod condition;
mod counts;
mod evidence;
mod field;
mod library;
mod names;
mod naming;
mod one_way;
mod packet;
mod pattern;
mod reaction;
mod refine;
mod reflected_dns;
mod render;
mod safety;
mod search;
mod seeds;
mod signature;
mod subdomains;
mod tolerances;

pub(crate) use analysis::DEFAULT_MAX_PATTERNS;
pub use analysis::{Analysis, Options, mine};
pub use baseline::MIN_BASELINE_SAMPLES;
pub use clients::may_be_clients;
pub(crate) use clients::{has_recurring_flows, has_recurring_senders, is_stream, speaks_protocol};
pub(crate) use condition::{Condition, Conditions};
pub(crate) use counts::{count_where, holds_for_most, ranked};
pub use evidence::{Evidence, FieldEvidence};
pub(crate) use field::{Field, icmp_type_of};
pub(crate) use library::{is_amplified, reflection_name, reflector_port};
pub(crate) use names::MAX_EXCEPTIONS;
pub use names::Name;
pub(crate) use one_way::MAX_SPARED;
pub use packet::Packet;
pub(crate) use packet::{ACK, DNS_PORT, ECHO_REQUEST, ECHO_REQUEST_V6, Fragment, PSH, RST, SYN};
pub use pattern::Pattern;
pub use reaction::{Reaction, ReactionCounts};
pub use render::FlowSpec;
