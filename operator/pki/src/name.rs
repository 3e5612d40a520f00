use std::fmt;

use crate::PkiError;

const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// A node name that is safe in a certificate: an RFC 1123 subdomain, as in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName(String);

impl NodeName {
    pub fn parse(name: &str) -> Result<NodeName, PkiError> {
        let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len()) && name.split('.').all(is_label);
        if !is_valid {
            return Err(PkiError::NodeName { name: name.to_owned() });
        }
        Ok(NodeName(name.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_label(label: &str) -> bool {
    let bytes = label.as_bytes();
    let is_alphanumeric = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    (1..=MAX_LABEL_BYTES).contains(&bytes.len())
        && bytes.iter().all(|byte| is_alphanumeric(byte) || *byte == b'-')
        && bytes.first().is_some_and(is_alphanumeric)
        && bytes.last().is_some_and(is_alphanumeric)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn node_names_follow_kubernetes_rules() {
        for good in ["a", "edge-1", "ip-10-0-0-1.eu.example", "0", &"a.".repeat(126).as_str()[..251]] {
            assert!(NodeName::parse(good).is_ok(), "{good}");
        }
        let long = "a".repeat(64);
        for odd in [
            "",
            ".",
            "a.",
            ".a",
            "-a",
            "a-",
            "A",
            "a b",
            "a/b",
            "a\n",
            "a,O=sluice:admin",
            "ä",
            "a..b",
            &long,
        ] {
            assert_matches!(NodeName::parse(odd), Err(PkiError::NodeName { .. }), "{odd:?}");
        }
    }
}
