//! Converts the encodings that editors and shells write to UTF-8.

use std::borrow::Cow;

/// Converts UTF-16 and UTF-32 to UTF-8 and removes a byte order mark. Other input is returned unchanged, valid or not.
///
/// Without a byte order mark, the zero bytes of the first character reveal the encoding, as in YAML 1.2.
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let converted = match bytes {
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0x7f, ..] => from_utf32(bytes, u32::from_be_bytes),
        [0xff, 0xfe, 0, 0, ..] | [1..=0x7f, 0, 0, 0, ..] => from_utf32(bytes, u32::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => from_utf16(bytes, u16::from_be_bytes),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => from_utf16(bytes, u16::from_le_bytes),
        _ => return Cow::Borrowed(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)),
    };
    Cow::Owned(converted.trim_start_matches('\u{feff}').into())
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (units, rest) = bytes.as_chunks();
    let chars = char::decode_utf16(units.iter().copied().map(unit));
    collect(chars.map(Result::ok), rest)
}

fn from_utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> String {
    let (units, rest) = bytes.as_chunks();
    collect(units.iter().copied().map(unit).map(char::from_u32), rest)
}

/// Invalid and incomplete characters become U+FFFD, so that they cannot pass as part of an address.
fn collect(chars: impl Iterator<Item = Option<char>>, incomplete: &[u8]) -> String {
    let mut text: String = chars.map(|char| char.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
    if !incomplete.is_empty() {
        text.push(char::REPLACEMENT_CHARACTER);
    }
    text
}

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
