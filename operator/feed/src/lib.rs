//! Lists of prefixes over HTTP and HTTPS, for address sets.
//!
//! # Guarantees
//! No connection is made to a [`forbidden`](Targets) address, whatever a name resolves to and wherever a redirect leads.
//! The address that was checked is the one that is connected to, also through a proxy. A reading that is too large, cut
//! short, too slow, unreadable or held back by a guard leaves the last good one as it is.

mod body;
mod cache;
mod connect;
mod credentials;
mod error;
mod fetch;
mod poller;
mod post;
mod proxy;
mod retry;
mod shared;
mod ssrf;
mod state;

pub use body::unpack;
pub use cache::{CachedFeed, FeedCache, read_kept};
pub use error::FetchError;
pub use fetch::{Fetched, Fetcher, Validators};
pub use poller::{fetch_once, follow};
pub use proxy::Proxies;
pub use ssrf::Targets;
pub use state::{FeedState, FeedStates};
