//! Ports and port ranges, written as numbers or as text.
//!
//! Before version 1.34, Kubernetes ignores `maxLength` when it estimates the CEL cost of a value that may be a number or
//! text, and then refuses any rule that scans the text. The rules here therefore read single characters.

use serde_json::{Value, json};

use crate::numbers::{NumberText, Numbers};
use crate::text::text_type;

const MAX_DIGITS: usize = 5;
/// Matches 0 to 65535. A pattern is free, whereas a CEL rule for the end of a range would use a tenth of the CRD's budget.
const PORT: &str = "([0-5]?[0-9]{1,4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])";

text_type! {
    /// A port, `53`, or a range with both ends included, `"8000-8100"`.
    PortRange, {
        "x-kubernetes-int-or-string": true,
        "maxLength": <Self as NumberText>::NUMBERS.longest(),
        "pattern": format!("^{PORT}(-{PORT})?$"),
        "x-kubernetes-validations": rules()
    },
    serde(deserialize_with = "crate::text::number_or_text")
}

impl NumberText for PortRange {
    const NUMBERS: Numbers = Numbers {
        noun: "a port",
        last: u16::MAX,
        names: &[],
        open: false,
        examples: "\"53\" or \"8000-8100\"",
    };

    fn text(&self) -> &str {
        &self.0
    }
}

fn rules() -> Value {
    let Numbers { noun, last, examples, .. } = PortRange::NUMBERS;
    let is_number = "type(self) in [int]";
    // `:` follows `9` in ASCII, so comparing text with `0` and `:` tests whether it begins with a digit.
    json!([{
        "rule": format!("{is_number} ? self >= 0 && self <= {last} : self >= '0' && self < ':'"),
        "messageExpression": format!(
            "{is_number} && self > 0 ? '\"%s\" exceeds the highest port: write at most {last}'.format([self]) : \
             '\"%s\" is not {noun} or a range: write {examples}'.format([self])"
        ),
    }, {
        "rule": format!("{is_number} || {}", ascending_rule()),
        "messageExpression": "'\"%s\" is a reversed range: write %s-%s'.format([self, \
             self.substring(self.indexOf('-') + 1), self.substring(0, self.indexOf('-'))])",
    }])
}

/// Returns the CEL expression that rejects a reversed range. It has one case for each position of the dash.
///
/// It compares the ends of a range by their lengths, and by their digits if the lengths are equal. A range with leading zeros
/// is left to the operator.
fn ascending_rule() -> String {
    let with_dash_at = |dash: usize| {
        let first = number(0..dash);
        let last = number(dash + 1..=2 * dash);
        let size = 2 * dash + 1;
        format!(
            "self.charAt({dash}) == '-' ? size(self) > {size} || size(self) == {size} && {first} <= {last} : "
        )
    };
    let ranges: String = (1..=MAX_DIGITS)
        .map(|dash| format!("size(self) <= {} ? true : {}", dash + 1, with_dash_at(dash)))
        .collect();
    format!("self < '1' || self >= ':' || ({ranges}true)")
}

/// Returns the expression for the decimal number whose digits are at these indexes.
fn number(indexes: impl Iterator<Item = usize>) -> String {
    let digits = indexes.map(|index| format!("int(self.charAt({index}))"));
    digits.reduce(|number, digit| format!("({number} * 10 + {digit})")).unwrap_or_default()
}
