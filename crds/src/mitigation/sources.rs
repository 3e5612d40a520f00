//! The senders of a flood.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::share_schema;

/// The source addresses in the flood's latest samples. Each list has its largest entry first.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct FloodSources {
    /// The number of samples.
    pub samples: u64,
    /// The number of different source addresses in them.
    pub addresses: u64,
    /// Why the addresses look forged. The prefixes, countries and systems are then not the attacker's, and blocking them would not help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub forged: Option<String>,
    /// The IPv4 /24 and IPv6 /48 networks with most samples.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub prefixes: Vec<SourceShare>,
    /// The countries with most samples, if an address set has a database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub countries: Vec<SourceShare>,
    /// The autonomous systems with most samples, if an address set has a database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub systems: Vec<SourceShare>,
}

/// A prefix, a country or an autonomous system.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SourceShare {
    /// The network of the addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub prefix: Option<String>,
    /// The two-letter country code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2))]
    pub country: Option<String>,
    /// The number of the autonomous system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asn: Option<u64>,
    /// The name of the autonomous system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub as_name: Option<String>,
    /// The share of the samples, between 0 and 1.
    #[schemars(schema_with = "share_schema")]
    pub share: f64,
}

impl FloodSources {
    /// Describes the sources for people, as labels with their text. It names at most `limit` entries of each list.
    pub fn lines(&self, limit: usize) -> Vec<(&'static str, String)> {
        let forged = self.forged.as_ref().map_or_default(|why| format!("; they look forged: {why}"));
        let noun = if self.addresses == 1 { "address" } else { "addresses" };
        let mut lines =
            vec![("Sources", format!("{} {noun} in {} samples{forged}", self.addresses, self.samples))];
        for (label, list) in
            [("Prefixes", &self.prefixes), ("Countries", &self.countries), ("Systems", &self.systems)]
        {
            let entries: Vec<String> = list.iter().take(limit).map(SourceShare::describe).collect();
            if !entries.is_empty() {
                lines.push((label, entries.join(", ")));
            }
        }
        lines
    }
}

impl SourceShare {
    fn describe(&self) -> String {
        let system = self.asn.map(|asn| format!("AS{asn}"));
        let words: Vec<&str> = [&self.prefix, &self.country, &system, &self.as_name]
            .into_iter()
            .filter_map(Option::as_deref)
            .collect();
        format!("{} ({:.1}%)", words.join(" "), self.share * 100.0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_description_omits_empty_lists_and_says_when_sources_look_forged() {
        let first = json!({"prefix": "192.0.2.0/24", "country": "NL", "asn": 64500, "asName": "Example", "share": 0.75});
        let prefixes = json!([first, {"prefix": "198.18.0.0/24", "share": 0.002}, {"prefix": "198.18.1.0/24", "share": 0.002}]);
        let sources = json!({"samples": 500, "addresses": 9, "forged": "a reason", "prefixes": prefixes});
        assert_eq!(
            serde_json::from_value::<FloodSources>(sources).expect("sources").lines(2),
            [
                ("Sources", "9 addresses in 500 samples; they look forged: a reason".to_owned()),
                ("Prefixes", "192.0.2.0/24 NL AS64500 Example (75.0%), 198.18.0.0/24 (0.2%)".to_owned())
            ]
        );
    }
}
