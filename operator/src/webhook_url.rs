//! Reads a webhook's URL from the fleet configuration or the environment.

use url::Url;

/// The error omits the URL, which is often a secret.
pub fn webhook_url(url: Option<&str>, variable: Option<&str>) -> Result<Url, String> {
    let text = match variable {
        Some(name) => {
            std::env::var(name).map_err(|_| format!("the operator has no environment variable {name}"))?
        }
        None => url.unwrap_or_default().to_owned(),
    };
    let url = Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| "its URL is not an HTTP or HTTPS URL".to_owned())
}
