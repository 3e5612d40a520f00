//! Splits an expression into words, operators and brackets, to give errors a position.

#[derive(Clone, Copy, Debug)]
pub struct Token<'a> {
    pub text: &'a str,
    /// The byte offset in the expression.
    pub start: usize,
}

impl Token<'_> {
    pub fn end(self) -> usize {
        self.start + self.text.len()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Space,
    Word,
    Operator,
    Single,
}

fn class(character: char) -> Class {
    match character {
        _ if character.is_ascii_whitespace() => Class::Space,
        _ if character.is_ascii_alphanumeric() => Class::Word,
        '_' | '-' | '.' | ':' | '\\' | '$' => Class::Word,
        '&' | '|' | '<' | '>' | '=' | '!' => Class::Operator,
        _ => Class::Single,
    }
}

pub fn split(expression: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut start = 0;
    while let Some(first) = expression[start..].chars().next() {
        let rest = &expression[start..];
        let length = match class(first) {
            Class::Single => first.len_utf8(),
            run => rest.find(|next| class(next) != run).unwrap_or(rest.len()),
        };
        if class(first) != Class::Space {
            tokens.push(Token { text: &rest[..length], start });
        }
        start += length;
    }
    tokens
}
