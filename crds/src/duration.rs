use crate::text::text_type;

text_type! {
    /// A duration in Go syntax, such as `"2s"`, `"500ms"` or `"1m30s"`.
    Duration, {
        "type": "string",
        "maxLength": 16,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$')",
            "messageExpression": "'\"' + self + '\" is not a duration: write \"2s\", \"500ms\" or \"1m30s\"'"
        }, {
            "rule": "!self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') \
                || (duration(self) >= duration('50ms') && duration(self) <= duration('1h'))",
            "messageExpression": "'\"' + self + '\" is out of range: write a time from 50ms to 1h'"
        }]
    }
}

/// Go's units with their nanoseconds. `ms` comes before `m`, which is its prefix.
const UNITS: [(&str, f64); 8] = [
    ("ns", 1.0),
    ("us", 1e3),
    ("\u{b5}s", 1e3),
    ("\u{3bc}s", 1e3),
    ("ms", 1e6),
    ("s", 1e9),
    ("m", 6e10),
    ("h", 3.6e12),
];

impl Duration {
    /// Returns `None` if the text is not a duration or is negative. A duration that is too long for Go becomes Go's maximum,
    /// 292 years, so that the caller reports its own limit.
    pub fn to_std(&self) -> Option<std::time::Duration> {
        // This function does not use the parser of the kube crate, because that panics on overflow.
        let mut rest = self.0.strip_prefix('+').unwrap_or(&self.0);
        // Go accepts 0 without a unit.
        if rest == "0" {
            return Some(std::time::Duration::ZERO);
        }
        let mut nanoseconds = 0.0;
        loop {
            let unit_start = rest.find(|char| !matches!(char, '0'..='9' | '.'))?;
            let (number, tail) = rest.split_at(unit_start);
            let (tail, unit) =
                UNITS.iter().find_map(|(name, unit)| Some((tail.strip_prefix(name)?, unit)))?;
            nanoseconds += (number.parse::<f64>().ok()? * unit).round();
            if tail.is_empty() {
                // The cast saturates at Go's maximum.
                return Some(std::time::Duration::from_nanos((nanoseconds as i64).unsigned_abs()));
            }
            rest = tail;
        }
    }
}
