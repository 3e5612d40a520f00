//! Turns the bytes of a user's file into text. Editors and shells write UTF-8, UTF-16 or UTF-32, with or without a byte order mark.

use std::borrow::Cow;
use std::io;

const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Returns the text of a file. A `#` comment may have the bytes of any encoding.
///
/// # Errors
/// The first line that has invalid bytes outside a comment.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let bytes = to_utf8(bytes);
    let mut text = String::with_capacity(bytes.len());
    for (index, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        if !is_valid_outside_comment(line) {
            let message = format!("line {} is not UTF-8 text: save the file as UTF-8", index + 1);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        // Concatenated files can each begin with a byte order mark.
        text.push_str(String::from_utf8_lossy(line).trim_start_matches(BYTE_ORDER_MARK));
    }
    Ok(text)
}

/// The first step of [`decode`], for a reader that judges invalid UTF-8 itself. Converts UTF-16 and UTF-32, and removes a byte order
/// mark. Other input is returned unchanged.
///
/// Without a byte order mark, the zero bytes of the first character reveal the encoding, as in YAML 1.2. Invalid and incomplete
/// characters of UTF-16 and UTF-32 become U+FFFD, so that they cannot pass as part of an address.
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let converted = match bytes {
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0x7f, ..] => from_utf32_lossy(bytes, u32::from_be_bytes),
        [0xff, 0xfe, 0, 0, ..] | [1..=0x7f, 0, 0, 0, ..] => from_utf32_lossy(bytes, u32::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => String::from_utf16be_lossy(bytes),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => String::from_utf16le_lossy(bytes),
        _ => return Cow::Borrowed(bytes.trim_prefix(BYTE_ORDER_MARK.as_bytes())),
    };
    Cow::Owned(converted.trim_start_matches(BYTE_ORDER_MARK).into())
}

/// Neither the standard library nor encoding_rs decodes UTF-32.
fn from_utf32_lossy(bytes: &[u8], code_point: fn([u8; 4]) -> u32) -> String {
    let (units, incomplete) = bytes.as_chunks();
    let to_char = |unit: &[u8; 4]| char::from_u32(code_point(*unit)).unwrap_or(char::REPLACEMENT_CHARACTER);
    let mut text: String = units.iter().map(to_char).collect();
    if !incomplete.is_empty() {
        text.push(char::REPLACEMENT_CHARACTER);
    }
    text
}

fn is_valid_outside_comment(line: &[u8]) -> bool {
    let Some(first_chunk) = line.utf8_chunks().next() else { return true };
    let valid_start = first_chunk.valid();
    first_chunk.invalid().is_empty()
        || valid_start.trim_start().starts_with('#')
        || valid_start.contains(" #")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_every_encoding(text: &str) -> [Vec<u8>; 5] {
        [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "a: Büro \u{1f30a}\r\nb: c\n";
        let with_mark = format!("\u{feff}{text}");
        for bytes in in_every_encoding(text).into_iter().chain(in_every_encoding(&with_mark)) {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
        }
    }

    #[test]
    fn concatenated_files_lose_all_their_marks() {
        for bytes in in_every_encoding("\u{feff}a\n\u{feff}b\n") {
            assert_eq!(decode(&bytes).unwrap(), "a\nb\n", "{bytes:?}");
        }
    }

    #[test]
    fn only_a_comment_may_have_another_encoding() {
        assert_eq!(decode(b"# B\xfcro\na: b # \xe9").unwrap(), "# B\u{fffd}ro\na: b # \u{fffd}");
        let error = decode(b"a: b\nc: B\xfcro\n").unwrap_err();
        assert_eq!(error.to_string(), "line 2 is not UTF-8 text: save the file as UTF-8");
    }

    #[test]
    fn an_incomplete_last_character_stays_visible() {
        let [_utf8, wide @ ..] = in_every_encoding("192.0.2.17");
        for mut bytes in wide {
            bytes.pop();
            assert_eq!(decode(&bytes).unwrap(), "192.0.2.1\u{fffd}", "{bytes:?}");
        }
    }
}
