//! Parses a registration request and encodes the answer.

use serde::Deserialize;
use serde_json::json;

/// `IFNAMSIZ` without the terminator.
const MAX_INTERFACE_BYTES: usize = 15;
const MAX_NAME_BYTES: usize = 63;
const EXAMPLE: &str = r#"{"name": "dns", "interface": "eth0", "queue": 0}"#;

/// A request to deliver the packets that rules redirect to `name` on one receive queue. Unknown fields are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Request {
    /// The value of `redirect.socket` in a rule. It is a DNS label.
    pub name: String,
    /// The interface that the socket is bound to.
    pub interface: String,
    /// The receive queue that the socket is bound to.
    pub queue: u32,
}

impl Request {
    pub(crate) fn parse(message: &[u8]) -> Result<Request, String> {
        let request: Request = serde_json::from_slice(message)
            .map_err(|error| format!("invalid request: {error}; send one line such as {EXAMPLE}"))?;
        let Request { name, interface, .. } = &request;
        if !is_dns_label(name) {
            return Err(format!(
                "{name:?} is not a valid name: write 1 to {MAX_NAME_BYTES} lower-case letters, digits and inner hyphens"
            ));
        }
        if !is_interface_name(interface) {
            return Err(format!(
                "{interface:?} is not a valid interface name: use a name that `ip link` shows"
            ));
        }
        Ok(request)
    }
}

/// Returns the answer as a line of JSON.
pub(crate) fn answer(outcome: &Result<(), String>) -> String {
    match outcome {
        Ok(()) => format!("{}\n", json!({"ok": true})),
        Err(error) => format!("{}\n", json!({"ok": false, "error": error})),
    }
}

fn is_dns_label(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && !name.starts_with('-')
        && !name.ends_with('-')
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// Applies the kernel's rules, and also excludes control characters because the name reaches logs.
fn is_interface_name(name: &str) -> bool {
    (1..=MAX_INTERFACE_BYTES).contains(&name.len())
        && !matches!(name, "." | "..")
        && !name.contains(|letter: char| {
            matches!(letter, '/' | ':') || letter.is_whitespace() || letter.is_control()
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn parse(name: &str, interface: &str, queue: i64) -> Result<Request, String> {
        Request::parse(json!({"name": name, "interface": interface, "queue": queue}).to_string().as_bytes())
    }

    #[test]
    fn invalid_fields_are_rejected_with_the_fix() {
        for name in ["", "-a", "a-", "Dns", "a.b", "../a", "\u{1b}[2J", &"a".repeat(64)] {
            let error = parse(name, "eth0", 0).unwrap_err();
            assert!(error.contains("inner hyphens") && !error.contains('\u{1b}'), "{error}");
        }
        for interface in ["", ".", "..", "a/b", "eth0:1", "eth 0", "eth0\0", "sixteen-letters-"] {
            assert!(parse("dns", interface, 0).unwrap_err().contains("`ip link`"), "{interface:?}");
        }
        for queue in [-1, 1 << 32] {
            assert!(parse("dns", "eth0", queue).unwrap_err().contains(EXAMPLE));
        }
        assert!(
            Request::parse(br#"{"name":"a","interface":"b"}"#).unwrap_err().contains("missing field `queue`")
        );
    }

    #[test]
    fn fields_of_a_newer_client_are_ignored() {
        let newer = br#"{"name": "dns", "interface": "eth0", "queue": 0, "later": [1]}"#;
        assert_eq!(Request::parse(newer).unwrap(), Request::parse(EXAMPLE.as_bytes()).unwrap());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 1024, ..ProptestConfig::default() })]

        #[test]
        fn valid_requests_are_parsed(
            name in "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?",
            interface in "[a-z][a-zA-Z0-9._-]{0,14}",
            queue: u32,
        ) {
            prop_assert_eq!(parse(&name, &interface, queue.into()), Ok(Request { name, interface, queue }));
        }

        #[test]
        fn damaged_requests_get_one_line_and_never_yield_unsafe_names(
            edits in prop::collection::vec((0..EXAMPLE.len(), any::<u8>()), 0..4),
            length in prop_oneof![Just(EXAMPLE.len()), 0..EXAMPLE.len()],
        ) {
            let mut message = EXAMPLE.as_bytes().to_vec();
            for (index, byte) in edits {
                message[index] = byte;
            }
            let outcome = Request::parse(&message[..length]);
            if let Ok(Request { name, interface, .. }) = &outcome {
                prop_assert!(name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-')));
                prop_assert!(!interface.contains(['/', '\0', '\n', '\x1b']));
            }
            let line = answer(&outcome.clone().map(drop));
            prop_assert_eq!(line.find('\n'), Some(line.len() - 1));
            let decoded: serde_json::Value = serde_json::from_str(&line).unwrap();
            prop_assert_eq!(decoded["ok"].as_bool(), Some(outcome.is_ok()));
        }
    }
}
