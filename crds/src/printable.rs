//! Escapes text from users and feeds before a message quotes it.

use std::borrow::Cow;

/// Returns `text` with escapes such as `\n` and `\u{1b}` in place of characters that could move a terminal's cursor,
/// reorder a line or make XML invalid.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for char in text.chars() {
        if is_unprintable(char) {
            escaped.extend(char.escape_default());
        } else {
            escaped.push(char);
        }
    }
    Cow::Owned(escaped)
}

/// Cuts the middle out of a message that quotes an overlong input. The start names the place, and the end gives the fix.
pub fn abridged(message: &str) -> Cow<'_, str> {
    const MAX_BYTES: usize = 1500;
    const KEPT_BYTES: usize = 150;
    if message.len() <= MAX_BYTES {
        return Cow::Borrowed(message);
    }
    let start = message.floor_char_boundary(KEPT_BYTES);
    let end = message.floor_char_boundary(message.len() - KEPT_BYTES);
    Cow::Owned(format!("{}[{} more bytes]{}", &message[..start], end - start, &message[end..]))
}

fn is_unprintable(char: char) -> bool {
    let separates_or_reorders = matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let invisible = matches!(char, '\u{200b}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}');
    char.is_control() || separates_or_reorders || invisible
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        assert_eq!(printable("Büro \"a\\b\""), "Büro \"a\\b\"");
        assert_eq!(
            printable("a\n\t\u{1b}[2J\u{9b}\u{202e}\u{ffff}"),
            r"a\n\t\u{1b}[2J\u{9b}\u{202e}\u{ffff}"
        );
    }
}
