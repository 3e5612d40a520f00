//! The owner of an address that no load balancer may take.

use std::fmt;

use serde::{Deserialize, Serialize};

const AS_EXTERNAL_IP: &str = " (spec.externalIPs)";

/// The index stores it as its text, such as `node edge-1` or `Service web/shop`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Owner {
    Node(String),
    Service {
        namespace: String,
        name: String,
        /// The Service only lists the address in `spec.externalIPs`. Every author of a Service can do that, so such a claim never
        /// displaces a running load balancer.
        is_external: bool,
    },
    /// The description of a pod or of a control endpoint.
    Other(String),
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::Node(name) => write!(f, "node {name}"),
            Owner::Service { namespace, name, is_external } => {
                write!(f, "Service {namespace}/{name}{}", if *is_external { AS_EXTERNAL_IP } else { "" })
            }
            Owner::Other(description) => f.write_str(description),
        }
    }
}

impl From<Owner> for String {
    fn from(owner: Owner) -> String {
        owner.to_string()
    }
}

/// Reads the stored form.
impl From<String> for Owner {
    fn from(text: String) -> Owner {
        let plain = text.trim_end_matches(AS_EXTERNAL_IP);
        if let Some((namespace, name)) = plain.strip_prefix("Service ").and_then(|path| path.split_once('/'))
        {
            return Owner::Service {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                is_external: plain != text,
            };
        }
        match text.strip_prefix("node ") {
            Some(name) => Owner::Node(name.to_owned()),
            None => Owner::Other(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_texts_keep_their_meaning() {
        let service =
            |is_external| Owner::Service { namespace: "web".into(), name: "shop".into(), is_external };
        for (text, owner) in [
            ("Service web/shop", service(false)),
            ("Service web/shop (spec.externalIPs)", service(true)),
            ("node edge-1", Owner::Node("edge-1".into())),
            ("Pod web/db", Owner::Other("Pod web/db".into())),
        ] {
            assert_eq!(serde_json::to_value(&owner).unwrap(), text);
            assert_eq!(serde_json::from_value::<Owner>(text.into()).unwrap(), owner);
        }
    }
}
