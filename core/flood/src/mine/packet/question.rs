//! The first question of a DNS message, as far as a sample holds it.

const HEADER: usize = 12;
const MAX_LABEL: u8 = 63;
/// The longest name on the wire, without the zero that ends it.
const MAX_NAME: usize = 254;
/// The bytes that follow the labels of a name: a zero, the type and the class.
const AFTER_NAME: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question {
    /// Each label behind its length, in lower case. In a truncated question, the last label may be incomplete.
    name: Box<[u8]>,
    /// `None` if the sample ends before the question does.
    pub kind: Option<u16>,
}

impl Question {
    /// Reads the captured `bytes` of a UDP payload that had `wire` bytes. Returns `None` if it has no readable question.
    pub fn parse(bytes: &[u8], wire: usize) -> Option<Question> {
        let (header, body) = bytes.split_first_chunk::<HEADER>()?;
        let question_count = u16::from_be_bytes([header[4], header[5]]);
        if question_count == 0 {
            return None;
        }
        let mut end = 0;
        while let Some(&length @ 1..) = body.get(end) {
            end += 1 + usize::from(length);
            if length > MAX_LABEL || end > MAX_NAME {
                return None;
            }
        }
        if HEADER + end + AFTER_NAME > wire {
            return None;
        }
        let kind = body.get(end + 1..end + 3).map(|kind| u16::from_be_bytes([kind[0], kind[1]]));
        // Lower-casing leaves the length bytes alone, because none of them is as high as the code of a letter.
        Some(Question { name: body[..end.min(body.len())].to_ascii_lowercase().into(), kind })
    }

    pub fn is_whole(&self) -> bool {
        self.kind.is_some()
    }

    /// Returns the stated length and the captured bytes of each label, from the left.
    pub fn labels(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = &self.name[..];
        std::iter::from_fn(move || {
            let (&length, behind) = rest.split_first()?;
            let (label, after_label) = behind.split_at(behind.len().min(length.into()));
            rest = after_label;
            Some((length, label))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x03WwW\x07example\0\0\x1c\0\x01";

    #[test]
    fn a_question_is_read_as_far_as_it_was_captured() {
        let whole = Question::parse(QUERY, QUERY.len()).unwrap();
        assert_eq!(whole.labels().collect::<Vec<_>>(), [(3, &b"www"[..]), (7, b"example")]);
        assert_eq!(whole.kind, Some(28));
        let cut = Question::parse(&QUERY[..19], QUERY.len()).unwrap();
        assert_eq!(cut.labels().collect::<Vec<_>>(), [(3, &b"www"[..]), (7, b"ex")]);
        assert!(!cut.is_whole());
    }

    #[test]
    fn a_message_that_ends_within_its_question_has_none() {
        assert!((0..QUERY.len()).all(|length| Question::parse(&QUERY[..length], length).is_none()));
    }
}
