//! The line ends and the white space of lists.

use std::borrow::Cow;

use sluice_text::to_utf8;

/// Replaces CR LF and a lone CR with LF.
pub(crate) fn with_line_feeds(bytes: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    if !bytes.contains(&b'\r') {
        return bytes;
    }
    let mut converted = Vec::with_capacity(bytes.len());
    for (index, part) in bytes.split(|byte| *byte == b'\r').enumerate() {
        if index > 0 && !part.starts_with(b"\n") {
            converted.push(b'\n');
        }
        converted.extend_from_slice(part);
    }
    Cow::Owned(converted)
}

/// Also matches the invisible characters that copying from a web page or concatenating files leaves behind.
pub(crate) fn is_space(char: char) -> bool {
    char.is_whitespace() || matches!(char, '\u{feff}' | '\u{200b}' | '\u{1a}')
}

/// Whether the text has only white space. A failed download often leaves such a file.
pub fn is_blank(bytes: &[u8]) -> bool {
    let text = to_utf8(bytes);
    text.utf8_chunks().all(|chunk| chunk.invalid().is_empty() && chunk.valid().chars().all(is_space))
}
