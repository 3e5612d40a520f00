//! Adds a feed's secret to its requests, and keeps it from other servers and out of messages.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use sluice_plan::FeedCredential;
use url::{Url, form_urlencoded};

use crate::error::FetchError;

/// Shorter query values are not treated as keys.
const MIN_KEY_CHARS: usize = 8;
/// A message may quote the start of a key. A shorter start is not recognised.
const MIN_QUOTED_CHARS: usize = 4;

/// A feed's secret and the URLs that may get it. It has no `Debug`, so that it cannot be logged.
pub(crate) struct Credential {
    scope: Url,
    secret: String,
    placeholder: Option<String>,
    pub header: Option<(HeaderName, HeaderValue)>,
}

impl Credential {
    /// Reads the secret of the most specific entry for `url`. A rotated file therefore applies to the next download.
    pub async fn load(entries: &[FeedCredential], url: &str) -> Result<Option<Credential>, FetchError> {
        let Ok(url) = Url::parse(url) else { return Ok(None) };
        let scopes = entries.iter().filter_map(|entry| Some((Url::parse(&entry.url).ok()?, entry)));
        let matching = scopes.filter(|(scope, _)| is_within(&url, scope));
        let Some((scope, entry)) = matching.max_by_key(|(scope, _)| scope.path().len()) else {
            return Ok(None);
        };
        let secret = read_secret(entry).await.map_err(FetchError::Credential)?;
        let header = if entry.placeholder.is_none() { Some(header(entry, &secret)?) } else { None };
        Ok(Some(Credential { scope, secret, placeholder: entry.placeholder.clone(), header }))
    }

    pub fn covers(&self, url: &Url) -> bool {
        is_within(url, &self.scope)
    }

    /// Replaces the placeholder with the secret.
    pub fn fill(&self, url: &mut Url) {
        let Some(placeholder) = &self.placeholder else { return };
        let fill = |text: &str| text.replace(placeholder, &encoded(&self.secret));
        url.set_path(&fill(url.path()));
        url.set_query(url.query().map(fill).as_deref());
    }

    /// Removes the secret from a redirect to another server. Many servers repeat the query there.
    pub fn remove_from(&self, url: &mut Url) -> Result<(), FetchError> {
        if url.origin() == self.scope.origin() {
            return Ok(());
        }
        let has_secret = |text: &str| {
            let mut decoded = form_urlencoded::parse(text.as_bytes());
            text.contains(&self.secret)
                || decoded.any(|(name, value)| format!("{name}={value}").contains(&self.secret))
        };
        if let Some(query) = url.query() {
            let harmless: Vec<&str> = query.split('&').filter(|pair| !has_secret(pair)).collect();
            let query = harmless.join("&");
            url.set_query(Some(&query));
        }
        if has_secret(url.as_str()) { Err(FetchError::SecretInRedirect) } else { Ok(()) }
    }
}

/// Hides the secret and the URL's own keys in a message, which may quote a server that repeats them.
pub(crate) fn scrub(message: &str, url: &str, credential: Option<&Credential>) -> String {
    let mut message = message.to_owned();
    for key in keys_to_hide(url, credential) {
        message = message.replace(&key, "***");
        // A quotation may end in the middle of the key.
        for length in (MIN_QUOTED_CHARS..key.len()).rev() {
            if let Some(start) = key.get(..length) {
                message = message.replace(&format!("{start}\""), "***\"");
            }
        }
    }
    message
}

/// Returns the long values of the URL's query, and the secret in each form in which it is sent.
fn keys_to_hide(url: &str, credential: Option<&Credential>) -> Vec<String> {
    let pairs = url.split(['?', '&']).skip(1);
    let values = pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
    let mut keys: Vec<String> =
        values.filter(|value| value.len() >= MIN_KEY_CHARS).map(str::to_owned).collect();
    if let Some(Credential { secret, header, .. }) = credential {
        keys.push(secret.clone());
        keys.push(encoded(secret));
        if let Some((_, value)) = header
            && let Ok(value) = value.to_str()
            && let Some(last_word) = value.rsplit(' ').next()
        {
            keys.push(last_word.to_owned());
        }
    }
    keys
}

fn is_within(url: &Url, scope: &Url) -> bool {
    let rest = url.path().strip_prefix(scope.path().trim_end_matches('/'));
    url.origin() == scope.origin() && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn encoded(secret: &str) -> String {
    form_urlencoded::byte_serialize(secret.as_bytes()).collect::<String>().replace('+', "%20")
}

async fn read_secret(entry: &FeedCredential) -> Result<String, String> {
    let (source, text) = match (&entry.secret_from_env, &entry.secret_from_file) {
        (Some(name), _) => (format!("the environment variable {name}"), secret_from_env(name)),
        (None, path) => {
            let path = path.as_deref().unwrap_or_default();
            let text = tokio::fs::read(path).await.and_then(|bytes| sluice_text::decode(&bytes));
            (format!("the file {path}"), text.map_err(|error| format!("cannot be read ({error})")))
        }
    };
    let text = text.map_err(|problem| format!("{source} {problem}"))?;
    let secret = text.trim();
    if secret.is_empty() || secret.contains(char::is_control) {
        return Err(format!("{source} does not hold exactly one line"));
    }
    Ok(secret.to_owned())
}

/// A variable often comes from a Secret that was made from a file, so it may begin with a byte order mark.
fn secret_from_env(name: &str) -> Result<String, String> {
    let value = std::env::var(name).map_err(|_| "is not set".to_owned())?;
    sluice_text::decode(value.as_bytes()).map_err(|error| format!("cannot be read ({error})"))
}

fn header(entry: &FeedCredential, secret: &str) -> Result<(HeaderName, HeaderValue), FetchError> {
    let (name, value) = match (&entry.header, &entry.username) {
        (Some(name), _) => (name.parse().ok(), secret.to_owned()),
        (None, Some(user)) => {
            (Some(AUTHORIZATION), format!("Basic {}", STANDARD.encode(format!("{user}:{secret}"))))
        }
        (None, None) => (Some(AUTHORIZATION), format!("Bearer {secret}")),
    };
    let header = name.zip(HeaderValue::try_from(value).ok());
    let (name, mut value) =
        header.ok_or_else(|| FetchError::Credential("the header is not valid".to_owned()))?;
    value.set_sensitive(true);
    Ok((name, value))
}
