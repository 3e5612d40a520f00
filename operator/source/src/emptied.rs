//! Distinguishes a file that was emptied on purpose from the output of a failed script, which often begins with a comment.

use sluice_sets::AddressList;
use sluice_text::to_utf8;

/// Whether a line is the comment `# none`. Lists may also write `; none`.
pub fn says_none(bytes: &[u8]) -> bool {
    let is_marker = |line: &str| {
        line.trim().strip_prefix(['#', ';']).is_some_and(|word| word.trim().eq_ignore_ascii_case("none"))
    };
    String::from_utf8_lossy(&to_utf8(bytes)).split(['\n', '\r']).any(is_marker)
}

pub fn has_entries(list: &AddressList) -> bool {
    list.entries > 0 || list.databases.iter().any(|database| !database.is_empty())
}

pub fn has_comment(list: &[u8]) -> bool {
    list.iter().any(|byte| b"#;".contains(byte))
}

/// Whether a list without entries has the marker or is a saved ipset.
pub fn is_declared_empty(list: &[u8]) -> bool {
    says_none(list) || to_utf8(list).split(|byte| *byte == b'\n').any(|line| line.starts_with(b"create "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_ipset_is_declared_empty_in_utf16_too() {
        let saved: Vec<u8> =
            "\u{feff}create a hash:net\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(is_declared_empty(&saved));
    }

    #[test]
    fn only_a_whole_line_is_the_marker() {
        for text in ["# none", "# Generated\r\n  #None \r\n", "; none\n"] {
            assert!(says_none(text.as_bytes()), "{text:?}");
        }
        for text in ["", "none\n", "# Generated\n", "# None of this is edited by hand\n"] {
            assert!(!says_none(text.as_bytes()), "{text:?}");
        }
    }
}
