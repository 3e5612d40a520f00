use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Duration;
use crate::text::text_type;

/// The upper limit of a feed's `maxBytes`.
pub const MAX_FEED_BYTES: u64 = 256 << 20;

/// A list that is downloaded over HTTP or HTTPS. If a download is invalid or fails a guard, the last valid version stays
/// active.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Feed {
    /// The HTTP or HTTPS URL. Loopback, private, link-local and cluster addresses are blocked, also after redirects, unless the
    /// fleet's feedTargets lists them.
    pub url: FeedUrl,
    /// Plain: addresses, prefixes or ranges, one on each line or in CSV, JSON, ipset save output, an RIR delegation
    /// file or an MMDB file. SpamhausJson: JSON lines that must end with the metadata line of Spamhaus's DROP lists. Default: Plain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<FeedFormat>,
    /// The time between downloads, 10s to 168h. Default: 1h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<FeedInterval>,
    /// The time limit for one download. Default: 30s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    /// The size limit in bytes, before and after decompression. Default: 33554432 (32 MiB).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_FEED_BYTES"))]
    pub max_bytes: Option<u64>,
    /// Rejects a download with fewer entries. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000_000))]
    pub min_entries: Option<u32>,
    /// Rejects a download that lost more than this percentage of the last valid version's entries. Default: 50%.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_shrink: Option<Percent>,
    /// Holds back a download that covers this many percent more addresses than the last good one, in either address
    /// family. A smaller list counts as one IPv4 /16 and one IPv6 /24. It also holds back a plain list that covers a
    /// large part of the Internet, even as the first download. Unlimited turns the guard off. Default: 400%.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_growth: Option<Growth>,
    /// Skips up to this many invalid lines, and counts them in the status. A download with more is rejected. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000_000))]
    pub max_invalid_lines: Option<u32>,
}

/// The format of a feed.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum FeedFormat {
    #[default]
    Plain,
    SpamhausJson,
}

impl Feed {
    pub const DEFAULT_MAX_BYTES: u64 = 32 << 20;
    pub const DEFAULT_MIN_ENTRIES: u32 = 1;
    pub const DEFAULT_MAX_SHRINK: &str = "50%";
    pub const DEFAULT_INTERVAL: &str = "1h";
    pub const DEFAULT_TIMEOUT: &str = "30s";
}

text_type! {
    /// The URL of a feed.
    FeedUrl, {
        "type": "string",
        "maxLength": 1024,
        "x-kubernetes-validations": [{
            "rule": "isURL(self) && url(self).getScheme() in ['http', 'https'] && url(self).getHostname() != ''",
            "messageExpression": "'\"' + self + '\" is not an HTTP or HTTPS URL: write one such as https://feeds.example/drop.txt'"
        }, {
            "rule": "!self.matches('^[A-Za-z]+://[^/?#]*@')",
            "message": "the URL contains credentials, which any reader of the object could see: remove the part before the @"
        }]
    }
}

text_type! {
    /// A duration from 10s to 168h.
    FeedInterval, {
        "type": "string",
        "maxLength": 16,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([0-9]{1,5}(s|m|h)){1,3}$')",
            "messageExpression": "'\"' + self + '\" is not a duration: write \"30m\", \"1h\" or \"24h\"'"
        }, {
            "rule": "!self.matches('^([0-9]{1,5}(s|m|h)){1,3}$') \
                || (duration(self) >= duration('10s') && duration(self) <= duration('168h'))",
            "messageExpression": "'\"' + self + '\" is out of range: write a time from 10s to 168h'"
        }]
    }
}

text_type! {
    /// A percentage, such as `50%`.
    Percent, {
        "type": "string",
        "maxLength": 4,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^(100|[1-9]?[0-9])%$')",
            "messageExpression": "'\"' + self + '\" is not a percentage: write 0% to 100%'"
        }]
    }
}

text_type! {
    /// An increase in percent, `400%`, or `Unlimited`.
    Growth, {
        "type": "string",
        "maxLength": 9,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^((0|[1-9][0-9]{0,5})%|Unlimited)$')",
            "messageExpression": "'\"' + self + '\" is not a growth limit: write 0% to 999999%, or Unlimited'"
        }]
    }
}

impl FeedInterval {
    /// Returns `None` if the text is not a duration. The schema rejects such text.
    pub fn to_std(&self) -> Option<std::time::Duration> {
        Duration(self.0.clone()).to_std()
    }
}
