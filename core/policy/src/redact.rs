//! Hides the parts of a URL that may hold a key.

/// Replaces the user information, the query's values and the fragment with `***`. The URL need not be valid.
pub fn redact_url(url: &str) -> String {
    if let Some((before_fragment, _)) = url.split_once('#') {
        return format!("{}#***", redact_url(before_fragment));
    }
    let Some((base, query)) = url.split_once('?') else { return redact_user(url) };
    let parameters: Vec<String> = query.split('&').map(redact_parameter).collect();
    format!("{}?{}", redact_user(base), parameters.join("&"))
}

fn redact_user(base: &str) -> String {
    let authority_start = base.find("://").map_or(0, |position| position + "://".len());
    let (scheme, rest) = base.split_at(authority_start);
    let authority = rest.split('/').next().unwrap_or_default();
    match authority.rfind('@') {
        Some(user_end) => format!("{scheme}***{}", &rest[user_end..]),
        None => base.to_owned(),
    }
}

/// A parameter without a value may itself be a key, even if it ends in `=`.
fn redact_parameter(parameter: &str) -> String {
    match parameter.trim_end_matches('=').split_once('=') {
        Some((name, _)) => format!("{name}=***"),
        None => "***".to_owned(),
    }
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
