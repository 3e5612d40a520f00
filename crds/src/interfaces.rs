use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::text::text_type;

text_type! {
    /// The name or an alternative name of a network interface, as `ip link` shows it.
    InterfaceName, {
        "type": "string",
        "minLength": 1,
        "maxLength": 127,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^[^/:\\\\s]*$') && self != '.' && self != '..'",
            "messageExpression": "'\"' + self + '\" is not a valid interface name: write a name as ip link shows it, \
                 without spaces, / and :'"
        }]
    }
}

text_type! {
    /// A shell pattern over interface names, `eth*`, `ens[0-9]f?`.
    InterfacePattern, {
        "type": "string",
        "minLength": 1,
        "maxLength": 63,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^[^/:\\\\s]*$')",
            "messageExpression": "'\"' + self + '\" is not a valid interface pattern: write a glob such as eth* or \
                 ens[0-9], without spaces, / and :'"
        }]
    }
}

/// Selects interfaces on a node. An interface is selected if any field matches it.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "(has(self.names) && self.names.size() > 0) || (has(self.patterns) && self.patterns.size() > 0) || \
        self.defaultRoute",
).message("nothing is selected: write names, patterns or defaultRoute: true"))]
pub struct InterfaceSelector {
    /// Interfaces by name or alternative name (altname), `eth0`. The status lists names that a node lacks; they are
    /// selected once they appear.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub names: Vec<InterfaceName>,
    /// Interfaces by shell pattern (fnmatch: `*`, `?`, `[a-z]`, `[!a-z]`), `ens*`, including those that
    /// appear later. Patterns do not match alternative names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub patterns: Vec<InterfacePattern>,
    /// Every interface that carries an IPv4 or IPv6 default route, in any routing table. Pieces of a default route,
    /// such as 0.0.0.0/1 or 2000::/3, count too. Default: false.
    #[serde(default)]
    pub default_route: bool,
}
