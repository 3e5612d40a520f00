//! Selection of the proxy for a feed, from the usual environment variables.

use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;
use url::{Host, Position, Url};

use crate::error::FetchError;

/// The proxy settings of a process. The default has no proxy.
#[derive(Clone, Default)]
pub struct Proxies {
    http: String,
    https: String,
    no_proxy: String,
}

/// A proxy that a request goes through.
pub struct Proxy {
    /// Without credentials, so that messages can show it.
    pub url: Url,
    pub authorization: Option<HeaderValue>,
}

impl Proxies {
    pub fn from_env() -> Proxies {
        Proxies::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. The lower-case name counts if the upper-case one is unset or empty.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let value = |name: &str| Some(variable(name)?.trim().to_owned()).filter(|value| !value.is_empty());
        let read = |name: &str| value(name).or_else(|| value(&name.to_lowercase())).unwrap_or_default();
        Proxies { http: read("HTTP_PROXY"), https: read("HTTPS_PROXY"), no_proxy: read("NO_PROXY") }
    }

    /// Returns the proxy for `url`, or `None` for a direct connection.
    ///
    /// # Errors
    /// The variable names no HTTP or HTTPS proxy. Connecting directly instead would bypass the site's egress policy.
    pub(crate) fn select(&self, url: &Url) -> Result<Option<Proxy>, FetchError> {
        let (variable, value) = match url.scheme() {
            "https" => ("HTTPS_PROXY", &self.https),
            _ => ("HTTP_PROXY", &self.http),
        };
        // The matcher applies `*` to names only.
        if value.is_empty() || self.no_proxy.split(',').any(|entry| entry.trim() == "*") {
            return Ok(None);
        }
        let origin: Uri = format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterPort])
            .parse()
            .map_err(|_| FetchError::Url(url.to_string()))?;
        let intercept =
            |no_proxy: &str| Matcher::builder().all(value).no(no_proxy).build_lossy().intercept(&origin);
        let invalid = || FetchError::ProxyVariable(variable);
        // Match without NO_PROXY first, to tell an invalid proxy URL from an excluded host.
        let matched = intercept("").ok_or_else(invalid)?;
        if intercept(&self.no_proxy).is_none() {
            return Ok(None);
        }
        let proxy = Url::parse(&matched.uri().to_string()).map_err(|_| invalid())?;
        if !matches!(proxy.scheme(), "http" | "https") {
            return Err(invalid());
        }
        // A remote proxy would reach its own loopback, which is not the one that feedTargets allowed.
        if is_loopback(url) && !is_loopback(&proxy) {
            return Ok(None);
        }
        Ok(Some(Proxy { url: proxy, authorization: matched.basic_auth().cloned() }))
    }
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.to_canonical().is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only selects a proxy: nothing here resolves a name or opens a socket.
    fn selected(variables: &str, url: &str) -> Result<Option<String>, String> {
        let pairs: Vec<_> = variables.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        let variable = |name: &str| pairs.iter().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned());
        let proxy = Proxies::from_variables(variable).select(&url.parse().expect("a URL"));
        proxy.map(|proxy| proxy.map(|proxy| proxy.url.to_string())).map_err(|error| error.to_string())
    }

    #[test]
    fn variables_select_the_proxy_in_both_spellings() {
        let (secure, plain, used) =
            ("https://a.feeds.example/", "http://a.feeds.example/", Some("http://p:3128/"));
        for (variables, url, expected) in [
            ("", secure, None),
            ("HTTPS_PROXY=http://p:3128", secure, used),
            ("https_proxy=p:3128", secure, used),
            ("HTTPS_PROXY= https_proxy=p:3128", secure, used),
            ("HTTPS_PROXY=p:3128 https_proxy=q:3128", secure, used),
            ("HTTPS_PROXY=http://user:secret@p:3128", secure, used),
            ("HTTPS_PROXY=p:3128", plain, None),
            ("HTTP_PROXY=p:3128", plain, used),
            ("http_proxy=p:3128", plain, used),
            ("HTTP_PROXY=p:3128", secure, None),
            ("HTTPS_PROXY=p:3128 NO_PROXY=.svc,feeds.example", secure, None),
            ("HTTPS_PROXY=p:3128 no_proxy=.example", secure, None),
            ("HTTPS_PROXY=p:3128 NO_PROXY=eeds.example", secure, used),
            ("HTTPS_PROXY=p:3128 NO_PROXY=192.0.2.0/24", "https://192.0.2.7/", None),
            ("HTTPS_PROXY=p:3128 NO_PROXY=*", "https://[2001:db8::1]/", None),
            ("HTTPS_PROXY=p:3128", "https://localhost/", None),
        ] {
            assert_eq!(selected(variables, url), Ok(expected.map(str::to_owned)), "{variables} for {url}");
        }
    }

    #[test]
    fn an_unusable_proxy_is_an_error_that_hides_its_credentials() {
        for value in ["socks5://user:secret@p:1080", "ftp://user:secret@p", "http://"] {
            let message =
                selected(&format!("HTTPS_PROXY={value}"), "https://feeds.example/").expect_err(value);
            assert!(message.starts_with("HTTPS_PROXY ") && !message.contains("secret"), "{message}");
        }
    }
}
