//! The credentials of feeds. They belong to the fleet configuration, so that the author of a set cannot send them elsewhere.

use serde::{Deserialize, Serialize};

/// Names a secret and the URLs that receive it. Without `username`, `header` or `placeholder`, the secret is a bearer token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct FeedCredential {
    /// Applies to the URLs with this scheme, host and port, at or below this path.
    pub url: String,
    pub secret_from_env: Option<String>,
    pub secret_from_file: Option<String>,
    /// The secret is this user's password, for HTTP basic authentication.
    pub username: Option<String>,
    /// The secret is the value of this header.
    pub header: Option<String>,
    /// The secret replaces this text in the URL's path and query.
    pub placeholder: Option<String>,
}
