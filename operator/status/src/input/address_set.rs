//! Status input of an XdpAddressSet.

/// The status input that only address sets have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SetInfo {
    pub name: String,
    /// The set's size before and after its prefixes are merged. `None` while it has no contents.
    pub size: Option<SetSize>,
    /// Errors of lists whose last valid version is in use. Each message names its list.
    pub errors: Vec<String>,
    /// Parts of lists that have no effect.
    pub warnings: Vec<String>,
    /// A filter that uses the set, although no node holds the set itself.
    pub copied_into: Option<String>,
    /// The fleet's own networks that the feeds list, and that no rule blocks for that.
    pub spared: Vec<String>,
    pub feeds: Vec<FeedInfo>,
    pub hosts: Vec<(String, sluice_index::HostState)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetSize {
    pub entries: u64,
    pub prefixes: u32,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct FeedInfo {
    pub url: String,
    pub entries: Option<u64>,
    pub skipped_lines: Option<u64>,
    /// The time of the last successful fetch, in Unix milliseconds.
    pub fetched: Option<i64>,
    pub error: Option<String>,
}

impl SetInfo {
    /// Returns the oldest of the feeds' last fetch times, in Unix milliseconds. Returns `None` if there is no feed, or if one was
    /// never fetched.
    pub fn last_fetch(&self) -> Option<i64> {
        let fetches: Option<Vec<i64>> = self.feeds.iter().map(|feed| feed.fetched).collect();
        fetches?.into_iter().min()
    }

    pub fn error(&self) -> Option<String> {
        if self.errors.is_empty() { None } else { Some(self.errors.join("; ")) }
    }
}
