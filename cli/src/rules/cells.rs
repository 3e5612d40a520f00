//! Turns a rule, as an XdpFilter has it, into the cells of one row.

use serde_json::Value;
use sluice_policy::short_list;

use crate::args::Output;

/// Without `-o wide`, a cell names this many items of a list.
const MAX_ITEMS: usize = 4;
/// The fields of a rule and of its match that the details leave out, because other cells show them.
const RULE_FIELDS_IN_COLUMNS: [&str; 5] = ["name", "action", "mode", "match", "comment"];
const MATCH_FIELDS_IN_COLUMNS: [&str; 4] = ["protocols", "destinationPorts", "sources", "destinations"];

#[derive(Debug, PartialEq)]
pub struct Cells {
    pub name: String,
    pub action: String,
    pub ports: String,
    pub from: String,
    pub to: String,
    /// All other fields, and then the comment.
    pub details: String,
}

impl Cells {
    pub fn of(rule: &Value, output: Output) -> Cells {
        let writer = Writer { max_items: if output == Output::Wide { usize::MAX } else { MAX_ITEMS } };
        let matches = &rule["match"];
        let ports = words([writer.text(&matches["protocols"]), writer.text(&matches["destinationPorts"])]);
        let comment = rule["comment"].as_str().map_or_default(|comment| format!("# {comment}"));
        Cells {
            name: writer.text(&rule["name"]),
            action: writer.text(&rule["action"]),
            ports: if ports.is_empty() { "any".to_owned() } else { ports },
            from: writer.addresses(&matches["sources"]),
            to: writer.addresses(&matches["destinations"]),
            details: words([
                writer.fields(matches, &MATCH_FIELDS_IN_COLUMNS),
                writer.fields(rule, &RULE_FIELDS_IN_COLUMNS),
                comment,
            ]),
        }
    }
}

struct Writer {
    max_items: usize,
}

impl Writer {
    fn text(&self, value: &Value) -> String {
        match value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            Value::Array(items) => short_list(items.iter().map(|item| self.text(item)), self.max_items, ","),
            Value::Object(_) => format!("({})", self.fields(value, &[])),
            Value::Bool(_) | Value::Number(_) => value.to_string(),
        }
    }

    /// Writes `NAME=VALUE` for each field that has a value.
    fn fields(&self, object: &Value, left_out: &[&str]) -> String {
        let fields = object.as_object().into_iter().flatten();
        let texts = fields
            .filter(|(name, _)| !left_out.contains(&name.as_str()))
            .map(|(name, value)| (name, self.text(value)));
        words(texts.filter(|(_, text)| !text.is_empty()).map(|(name, text)| format!("{name}={text}")))
    }

    fn addresses(&self, addresses: &Value) -> String {
        let labelled = |label: &str, field: &str| match self.text(&addresses[field]) {
            text if text.is_empty() => text,
            text => format!("{label}{text}"),
        };
        let included = words([labelled("", "cidrs"), labelled("set ", "sets")]);
        let included = if included.is_empty() { "anywhere".to_owned() } else { included };
        words([included, labelled("except ", "except")])
    }
}

/// Joins the texts that are not empty with spaces.
fn words(texts: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(texts.into_iter().filter(|text| !text.is_empty())).join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_field_of_a_rule_appears_in_a_cell() {
        let rule = json!({
            "name": "mail", "action": "RateLimit", "comment": "logins", "rateLimit": {"packetsPerMinute": 10, "per": "Source"},
            "match": {
                "protocols": ["TCP"], "destinationPorts": [25, 465, 587, 993, "8000-8999"], "tcpFlags": {"set": ["SYN"]},
                "sources": {"sets": ["eu"], "except": ["192.0.2.0/24"]},
            },
        });
        let cells = Cells::of(&rule, Output::Table);
        assert_eq!(cells.ports, "TCP 25,465,587,993 and 1 more");
        assert_eq!(cells.from, "set eu except 192.0.2.0/24");
        assert_eq!(cells.to, "anywhere");
        assert_eq!(cells.details, "tcpFlags=(set=SYN) rateLimit=(packetsPerMinute=10 per=Source) # logins");
        assert_eq!(Cells::of(&rule, Output::Wide).ports, "TCP 25,465,587,993,8000-8999");
    }
}
