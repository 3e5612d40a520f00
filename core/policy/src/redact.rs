//! Hides the parts of a URL that may hold a key.

/// Replaces the user information, the query's values and the fragment with `***`. The URL need not be valid.
pub fn redact_url(url: &str) -> String {
    let (url, fragment) = url.split_once('#').map_or((url, ""), |(url, _)| (url, "#***"));
    let (base, query) = url.split_once('?').map_or((url, None), |(base, query)| (base, Some(query)));
    let (scheme, rest) = base.split_at(base.find("://").map_or(0, |at| at + 3));
    let authority = rest.split('/').next().unwrap_or_default();
    let rest = authority.rfind('@').map_or(rest.to_owned(), |at| format!("***{}", &rest[at..]));
    let hide = |pair: &str| match pair.trim_end_matches('=').split_once('=') {
        Some((name, _)) => format!("{name}=***"),
        None => "***".to_owned(),
    };
    let query = query.map(|query| format!("?{}", Vec::from_iter(query.split('&').map(hide)).join("&")));
    format!("{scheme}{rest}{}{fragment}", query.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_server_the_path_and_the_names_of_parameters_remain() {
        for (url, expected) in [
            ("https://a.example/npm/@geo/a.csv", "https://a.example/npm/@geo/a.csv"),
            ("https://a.example/a?token=KEY&KEY&KEY==#KEY", "https://a.example/a?token=***&***&***#***"),
            ("https://me:KEY@a.example/a", "https://***@a.example/a"),
            ("me:KEY@a.example?k=KEY", "***@a.example?k=***"),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }
}
