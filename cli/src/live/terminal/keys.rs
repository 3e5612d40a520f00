//! Decodes the keys of `top` from terminal input.

const PAGE_ROWS: isize = 10;
const CTRL_C: u8 = 0x03;
const ESCAPE: u8 = 0x1b;
/// The final bytes of the escape sequences of these keys.
const UP: u8 = b'A';
const DOWN: u8 = b'B';
const RIGHT: u8 = b'C';
const LEFT: u8 = b'D';
const SHIFT_TAB: u8 = b'Z';
/// The sequences of these keys have a number, followed by `~`.
const PAGE_UP: u8 = b'5';
const PAGE_DOWN: u8 = b'6';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    Quit,
    Pause,
    /// The index of a tab.
    Tab(usize),
    NextTab,
    PreviousTab,
    /// Rows downwards.
    Scroll(isize),
}

/// Skips unknown keys, including all bytes of their escape sequences.
pub fn parse(mut input: &[u8]) -> Vec<Key> {
    let mut keys = Vec::new();
    while !input.is_empty() {
        let (sequence, rest) = input.split_at(sequence_length(input));
        keys.extend(key(sequence));
        input = rest;
    }
    keys
}

/// Returns the number of bytes of the first key. An incomplete escape sequence takes the whole input.
fn sequence_length(input: &[u8]) -> usize {
    const INTRODUCER_BYTES: usize = 2;
    let [ESCAPE, b'[' | b'O', parameters @ ..] = input else { return 1 };
    let is_final_byte = |byte: &u8| (b'@'..=b'~').contains(byte);
    match parameters.iter().position(is_final_byte) {
        Some(position) => INTRODUCER_BYTES + position + 1,
        None => input.len(),
    }
}

fn key(sequence: &[u8]) -> Option<Key> {
    Some(match sequence {
        [b'q' | CTRL_C] => Key::Quit,
        [b'p' | b' '] => Key::Pause,
        [digit @ b'1'..=b'9'] => Key::Tab(usize::from(digit - b'1')),
        [b'\t'] | [ESCAPE, _, RIGHT] => Key::NextTab,
        [ESCAPE, _, LEFT | SHIFT_TAB] => Key::PreviousTab,
        [b'j'] | [ESCAPE, _, DOWN] => Key::Scroll(1),
        [b'k'] | [ESCAPE, _, UP] => Key::Scroll(-1),
        [ESCAPE, _, PAGE_DOWN, b'~'] => Key::Scroll(PAGE_ROWS),
        [ESCAPE, _, PAGE_UP, b'~'] => Key::Scroll(-PAGE_ROWS),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    use super::*;

    #[test]
    fn digits_inside_an_escape_sequence_select_no_tab() {
        let keys = parse(b"\x1b[6~\x1b[1;5A\x1bOA3q");
        assert_eq!(keys, [Key::Scroll(10), Key::Scroll(-1), Key::Tab(2), Key::Quit]);
    }

    #[test]
    fn a_second_q_quits_after_any_input() {
        let mut random = StdRng::seed_from_u64(1);
        for length in (0..12).cycle().take(2_000) {
            let mut input: Vec<u8> =
                (0..length).map(|_| *b"\x1b[O1;~A\xff".choose(&mut random).unwrap()).collect();
            // The first one may end an incomplete escape sequence.
            input.extend(b"qq");
            assert_eq!(parse(&input).last(), Some(&Key::Quit), "{input:?}");
        }
    }
}
