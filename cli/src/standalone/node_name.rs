//! Names the machine's node. The name outlasts a change of the host name, because the operator would wait for the former node.

use std::fs;
use std::path::Path;

use sluice_pki::NodeName;

/// For a host name without any letter or digit.
const FALLBACK: &str = "localhost";
/// The limit of a DNS label. A host name has at most 64 bytes, so this cuts almost none.
const MAX_LABEL_BYTES: usize = 63;

/// Returns the name in the last start's join token. The first start derives one from the host name.
pub fn find(token_file: &Path) -> String {
    of_token(token_file).unwrap_or_else(|| {
        let host = fs::read("/proc/sys/kernel/hostname").unwrap_or_default();
        of_host(&String::from_utf8_lossy(&host))
    })
}

fn of_token(file: &Path) -> Option<String> {
    let token = fs::read_to_string(file).ok()?;
    let (node, _secret) = token.rsplit_once('.')?;
    Some(NodeName::parse(node).ok()?.to_string())
}

fn of_host(host: &str) -> String {
    let labels: Vec<String> = host.split('.').map(dns_label).filter(|label| !label.is_empty()).collect();
    if labels.is_empty() { FALLBACK.to_owned() } else { labels.join(".") }
}

fn dns_label(text: &str) -> String {
    let mut label = text.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    label.truncate(MAX_LABEL_BYTES);
    label.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_host_name_gives_a_valid_node_name() {
        for (host, node) in [
            ("Web-1.example.com", "web-1.example.com"),
            ("my_server", "my-server"),
            ("_a..b.", "a.b"),
            ("büro", "b-ro"),
            ("(none)", "none"),
            ("", "localhost"),
            ("x".repeat(64).as_str(), "x".repeat(63).as_str()),
        ] {
            assert_eq!(of_host(host), node);
            assert!(NodeName::parse(node).is_ok(), "{node}");
        }
    }

    #[test]
    fn the_name_of_the_last_start_wins_over_the_host_name() {
        let state = tempfile::tempdir().unwrap();
        let token_file = state.path().join("join-token");
        let first = find(&token_file);
        assert_ne!(first, "former.example.com");

        let token = sluice_operator::token("former.example.com", state.path()).unwrap();
        fs::write(&token_file, token).unwrap();
        assert_eq!(find(&token_file), "former.example.com");

        fs::write(&token_file, "").unwrap();
        assert_eq!(find(&token_file), first);
    }
}
