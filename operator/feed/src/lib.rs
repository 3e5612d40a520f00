//! Lists of prefixes over HTTP and HTTPS, for address sets.
//!
//! # Guarantees
//! No connection is made to a [`forbidden`](Targets) address, whatever a name resolves to and wherever a redirect leads. The
//! client connects to the address that it checked, also through a proxy. A download that is too large, truncated, too slow,
//! unreadable or rejected by a guard never replaces the last valid one.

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
pub use cache::{CachedFeed, FeedCache, restore_cached};
pub use error::FetchError;
pub use fetch::{Fetched, Fetcher, Validators};
pub use poller::{fetch_once, follow};
pub use proxy::Proxies;
pub use ssrf::Targets;
pub use state::{FeedState, FeedStates};
