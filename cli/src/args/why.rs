//! `kubectl sluice why`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use clap::Args;
use sluice_crds::Kind;

use super::output::Output;

const WHY_HELP: &str = "Examples:
  kubectl sluice why 192.0.2.7                    (why is this address blocked?)
  kubectl sluice why edge-1 edge                  (why is this policy enforced on this node, or not?)
  kubectl sluice why edge-1 XdpLoadBalancer/web/shop
  kubectl sluice why edge-1 edge -o json | jq -r .reason

For an address, the output names each rule, set, list and mitigation that applies, with its expiry. \
The exit code is 0 if a rule drops or limits packets because of the address, and 1 otherwise.

For an enforced policy, the output shows when it was applied, and -o wide adds the epoch. Otherwise it gives the reason, such as \
a label mismatch, a rejection, a later rollout wave or an unreachable agent.
The exit code is 0 if the node enforces the latest generation, and 1 otherwise.";

#[derive(Clone, Debug, Args)]
#[command(after_help = WHY_HELP)]
pub struct Why {
    /// An IP address, or the name of a node
    #[arg(value_name = "ADDRESS|NODE")]
    pub node: String,
    /// After a node: NAME, NAMESPACE/NAME, KIND/NAME or KIND/NAMESPACE/NAME of a policy or address set
    pub policy: Option<PolicyName>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

impl Why {
    /// Returns the first argument as an IP address, if it is one. The suffix `/32` or `/128` is allowed.
    pub fn address(&self) -> Option<IpAddr> {
        let host_length = if self.node.contains(':') { "/128" } else { "/32" };
        let text = self.node.trim_suffix(host_length);
        text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
    }
}

/// Selects an object. An empty kind or namespace matches any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyName {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl PolicyName {
    pub fn is(&self, kind: &str, namespace: &str, name: &str) -> bool {
        let matches = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
        matches(&self.kind, kind) && matches(&self.namespace, namespace) && self.name == name
    }
}

impl fmt::Display for PolicyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.kind, &self.namespace].into_iter().filter(|part| !part.is_empty()) {
            write!(f, "{part}/")?;
        }
        f.write_str(&self.name)
    }
}

impl FromStr for PolicyName {
    type Err = String;

    fn from_str(text: &str) -> Result<PolicyName, String> {
        parse_policy_name(text).ok_or_else(|| {
            format!("`{text}` is not a policy name: write edge, web/shop, XdpFilter/edge or XdpLoadBalancer/web/shop")
        })
    }
}

fn parse_policy_name(text: &str) -> Option<PolicyName> {
    let parts: Vec<&str> = text.split('/').collect();
    if parts.contains(&"") {
        return None;
    }
    let (kind, namespace, name) = match parts[..] {
        [name] => ("", "", name),
        [kind_or_namespace, name] => match kind_named(kind_or_namespace) {
            Some(kind) => (kind.name(), "", name),
            None => ("", kind_or_namespace, name),
        },
        [kind, namespace, name] => (kind_named(kind)?.name(), namespace, name),
        _ => return None,
    };
    Some(PolicyName { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() })
}

/// Accepts the singular and the plural, in any case.
fn kind_named(word: &str) -> Option<Kind> {
    let has_name =
        |kind: &Kind| kind.name().eq_ignore_ascii_case(word) || kind.plural().eq_ignore_ascii_case(word);
    Kind::ALL.iter().copied().find(has_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_and_namespace_are_optional_in_a_name() {
        for (text, expected) in [
            ("edge", ["", "", "edge"]),
            ("web/shop", ["", "web", "shop"]),
            ("xdpfilter/edge", ["XdpFilter", "", "edge"]),
            ("xdpaddresssets/bad", ["XdpAddressSet", "", "bad"]),
            ("XdpLoadBalancer/web/shop", ["XdpLoadBalancer", "web", "shop"]),
        ] {
            let [kind, namespace, name] = expected.map(str::to_owned);
            assert_eq!(text.parse(), Ok(PolicyName { kind, namespace, name }));
        }
        for text in ["edge", "web/shop", "XdpFilter/edge", "XdpLoadBalancer/web/shop"] {
            assert_eq!(text.parse::<PolicyName>().expect(text).to_string(), text);
        }
        for odd in ["", "/edge", "web/", "Pod/web/shop", "a/b/c/d"] {
            assert!(odd.parse::<PolicyName>().expect_err(odd).contains("write edge"));
        }
    }

    #[test]
    fn omitted_parts_match_anything() {
        let shop = |text: &str| text.parse::<PolicyName>().expect(text).is("XdpLoadBalancer", "web", "shop");
        for meant in ["shop", "web/shop", "XdpLoadBalancer/shop", "XdpLoadBalancer/web/shop"] {
            assert!(shop(meant), "{meant}");
        }
        for other in ["web", "mail/shop", "XdpFilter/shop"] {
            assert!(!shop(other), "{other}");
        }
    }
}
