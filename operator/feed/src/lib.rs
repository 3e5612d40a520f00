//! Lists of prefixes over HTTP and HTTPS, for address sets.
//!
//! # Guarantees
//! No connection is made to a [`forbidden`](Targets) address, whatever a name resolves to and wherever a redirect leads.
//! The address that was checked is the one that is connected to, also through a proxy. A reading that is too large, cut
//! short, too slow, unreadable or held back by a guard leaves the last good one as it is.

mod body;
mod connect;
mod fetch;
mod follow;
mod keep;
mod proxy;
mod retry;
mod target;

pub use body::unpack;
pub use fetch::{FetchError, Fetched, Fetcher, Validators};
pub use follow::{Known, KnownFeeds, fetch_once, follow};
pub use keep::{Kept, KeptFeed, read_kept};
pub use proxy::Proxies;
pub use target::Targets;
