//! Status input of an XdpAddressSet.

/// The status input that only address sets have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SetInfo {
    pub name: String,
    /// Before and after they are collapsed; `None` while it has no contents.
    pub size: Option<SetSize>,
    /// Faults of lists, each with its list, whose last good reading is in force.
    pub errors: Vec<String>,
    pub feeds: Vec<FeedInfo>,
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
    /// Unix milliseconds.
    pub fetched: Option<i64>,
    pub error: Option<String>,
}

impl SetInfo {
    /// The fetch that is longest ago, in Unix milliseconds; `None` where there is no feed, or one was never fetched.
    pub fn last_fetch(&self) -> Option<i64> {
        let fetches: Option<Vec<i64>> = self.feeds.iter().map(|feed| feed.fetched).collect();
        fetches?.into_iter().min()
    }

    pub fn error(&self) -> Option<String> {
        (!self.errors.is_empty()).then(|| self.errors.join("; "))
    }
}
