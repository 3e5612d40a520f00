//! Numbers and ranges of them as text: ports, lengths, hop limits. One description makes both the schema and the parser,
//! so that an API server and the operator refuse the same texts in the same words.

use std::ops::RangeInclusive;

use serde_json::{Value, json};

use crate::nearest;

/// What a text may name: one number, or a range with both ends included.
#[derive(Debug)]
pub struct Numbers {
    /// What one of them is called, with its article.
    pub noun: &'static str,
    pub last: u16,
    /// Names that stand for a number.
    pub names: &'static [(&'static str, u16)],
    /// Whether a range may leave its end open, as `1501-`.
    pub open: bool,
    /// What to write instead of something else.
    pub examples: &'static str,
}

/// Text that names [`Numbers`].
pub trait NumberText {
    const NUMBERS: Numbers;

    fn text(&self) -> &str;

    /// # Errors
    /// The text is invalid. The message is the same as the API server's.
    fn range(&self) -> Result<RangeInclusive<u16>, String> {
        Self::NUMBERS.parse(self.text())
    }
}

impl Numbers {
    fn parse(&self, text: &str) -> Result<RangeInclusive<u16>, String> {
        if let Some((_, number)) = self.names.iter().find(|(name, _)| *name == text) {
            return Ok(*number..=*number);
        }
        let digits = self.digits();
        let number = |text: &str| {
            let is_decimal =
                (1..=digits).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
            if is_decimal { text.parse::<u32>().ok() } else { None }
        };
        let (first, last) = match text.split_once('-') {
            Some((first, "")) if self.open => (number(first), Some(self.last.into())),
            Some((first, last)) => (number(first), number(last)),
            None => (number(text), number(text)),
        };
        let (Some(first), Some(last)) = (first, last) else {
            let Numbers { noun, examples, .. } = self;
            let advice = match nearest(text, self.names.iter().map(|(name, _)| *name)) {
                Some(name) => format!("did you mean {name}?"),
                None => format!("write {examples}"),
            };
            return Err(format!("\"{text}\" is not {noun} or a range: {advice}"));
        };
        let is_open = text.ends_with('-');
        // An open range that starts too high is not reversed. It gets the next message.
        if first > last && !is_open {
            return Err(format!("\"{text}\" is a reversed range: write {last}-{first}"));
        }
        let within = |number| u16::try_from(number).ok().filter(|number| *number <= self.last);
        match (within(first), within(last)) {
            (Some(first), Some(last)) => Ok(first..=last),
            _ => Err(format!(
                "\"{text}\" exceeds the highest {}: write at most {}",
                self.bare_noun(),
                self.last
            )),
        }
    }

    /// Returns the noun without its article.
    fn bare_noun(&self) -> &'static str {
        self.noun.split_once(' ').map_or(self.noun, |(_, bare)| bare)
    }

    /// Returns the most digits that a number may have. The limit keeps CEL's `int` from overflowing.
    fn digits(&self) -> usize {
        self.last.to_string().len()
    }

    /// Returns the length of the longest valid text, which is a name or a range of two numbers.
    pub(crate) fn longest(&self) -> usize {
        let names = self.names.iter().map(|(name, _)| name.len());
        names.chain([2 * self.digits() + 1]).max().unwrap_or_default()
    }

    /// Returns the three CEL rules of the text: it is a number or a range, its ends are in order, and they are within the limit.
    pub(crate) fn rules(&self) -> Value {
        let Numbers { noun, last, open, examples, .. } = self;
        let digits = self.digits();
        let end = if *open { format!("([0-9]{{1,{digits}}})?") } else { format!("[0-9]{{1,{digits}}}") };
        let is_number = format!("self.matches('^[0-9]{{1,{digits}}}(-{end})?$')");
        let first = "int(self.substring(0, self.indexOf('-')))";
        let second = "int(self.substring(self.indexOf('-') + 1))";
        let has_both_ends =
            if *open { "self.contains('-') && !self.endsWith('-')" } else { "self.contains('-')" };
        let is_in_range = if *open {
            format!(
                "self.endsWith('-') ? {first} <= {last} : self.contains('-') ? {second} <= {last} && {first} <= {last} \
                 : int(self) <= {last}"
            )
        } else {
            format!("self.contains('-') ? {second} <= {last} && {first} <= {last} : int(self) <= {last}")
        };
        json!([{
            "rule": format!("{}{is_number}", self.name_rule()),
            "messageExpression": format!("'\"' + self + '\" is not {noun} or a range: write {examples}'"),
        }, {
            "rule": format!("!{is_number} || ({has_both_ends} ? {first} <= {second} : true)"),
            "messageExpression": "'\"%s\" is a reversed range: write %s-%s'.format([self, \
                 self.substring(self.indexOf('-') + 1), self.substring(0, self.indexOf('-'))])",
        }, {
            "rule": format!("!{is_number} || ({is_in_range})"),
            "messageExpression":
                format!("'\"' + self + '\" exceeds the highest {}: write at most {last}'", self.bare_noun()),
        }])
    }

    /// Returns the start of a CEL rule that accepts the names, up to its `||`. It is empty if there are no names.
    fn name_rule(&self) -> String {
        if self.names.is_empty() {
            return String::new();
        }
        let names: Vec<String> = self.names.iter().map(|(name, _)| format!("'{name}': 0")).collect();
        format!("self in {{{}}} || ", names.join(", "))
    }
}

/// A text type with the checks of its [`Numbers`].
macro_rules! number_type {
    ($(#[$doc:meta])* $name:ident, $numbers:expr) => {
        $crate::text::text_type! {
            $(#[$doc])*
            $name, {
                "type": "string",
                "maxLength": <Self as $crate::NumberText>::NUMBERS.longest(),
                "x-kubernetes-validations": <Self as $crate::NumberText>::NUMBERS.rules()
            }
        }

        impl $crate::NumberText for $name {
            const NUMBERS: $crate::Numbers = $numbers;

            fn text(&self) -> &str {
                &self.0
            }
        }
    };
}

pub(crate) use number_type;

#[cfg(test)]
mod tests {
    use crate::{LengthRange, NumberText, PortRange};

    #[test]
    fn ranges_have_both_ends() {
        let ports = |text| PortRange::NUMBERS.parse(text);
        assert_eq!(ports("0"), Ok(0..=0));
        assert_eq!(ports("ftp-data"), Ok(20..=20));
        assert_eq!(PortRange::NUMBERS.longest(), "65535-65535".len());
        assert_eq!(ports("00053"), Ok(53..=53));
        assert_eq!(ports("8000-8100"), Ok(8000..=8100));
        assert_eq!(ports("65535-65535"), Ok(65535..=65535));
        assert_eq!(LengthRange::NUMBERS.parse("1501-"), Ok(1501..=65535));
    }

    #[test]
    fn other_texts_are_refused_with_what_to_write() {
        for (text, part) in [
            ("", "is not a port or a range: write \"53\""),
            ("SSH", "did you mean ssh?"),
            ("postgressql", "did you mean postgresql?"),
            ("web", "or a name (ssh, "),
            ("53-", "is not a port"),
            ("-53", "is not a port"),
            ("+53", "is not a port"),
            ("1-2-3", "is not a port"),
            ("000053", "is not a port"),
            ("2-1", "is a reversed range: write 1-2"),
            ("65536", "write at most 65535"),
            ("1-99999", "write at most 65535"),
        ] {
            let said = PortRange::NUMBERS.parse(text).expect_err(text);
            assert!(said.contains(part), "{said}");
        }
    }
}
