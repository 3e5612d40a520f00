//! A fast parser for plain IPv4 entries, which make up nearly all lines of a large list.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

/// Parses a line that has only an IPv4 address or prefix. Returns `None` for anything else, even for a leading zero, so that the
/// general parser handles it.
pub fn plain_v4(line: &[u8]) -> Option<Ipv4Net> {
    let (a, rest) = number(line)?;
    let (b, rest) = number(rest.strip_prefix(b".")?)?;
    let (c, rest) = number(rest.strip_prefix(b".")?)?;
    let (d, rest) = number(rest.strip_prefix(b".")?)?;
    let (length, rest) = match rest.strip_prefix(b"/") {
        Some(rest) => number(rest)?,
        None => (32, rest),
    };
    let net = Ipv4Net::new(Ipv4Addr::new(a, b, c, d), length).ok()?;
    rest.is_empty().then_some(net)
}

/// Parses a number from 0 to 255 without leading zeros. Returns it and the rest of the text.
fn number(text: &[u8]) -> Option<(u8, &[u8])> {
    let digit_count = text.iter().take(3).take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = text.split_at(digit_count);
    if digits.is_empty() || (digits.len() > 1 && digits[0] == b'0') {
        return None;
    }
    let number = digits.iter().fold(0, |number, digit| 10 * number + u16::from(digit - b'0'));
    Some((u8::try_from(number).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use sluice_policy::ListFormat;

    use super::*;
    use crate::read_list;

    const NUMBERS: [&str; 11] = ["0", "7", "10", "255", "256", "007", "00", "1234", "", "+1", "a"];
    const ENDS: [&str; 20] = [
        "", "/0", "/1", "/24", "/32", "/33", "/024", "/256", "/", "/2x", "/24/24", ".9", " ", "\t", "\r",
        "/24\r", "\u{a0}", "\0", "#x", " ; x",
    ];

    #[test]
    fn the_fast_parser_agrees_with_the_general_one() {
        let read = |line: String| {
            // The first entry of a list always takes the general way.
            read_list(format!("10.0.0.1\n{line}").as_bytes(), ListFormat::Plain).ok()
        };
        let mut quick = 0;
        for (first, last) in NUMBERS.iter().flat_map(|first| NUMBERS.map(|last| (first, last))) {
            for line in ENDS.map(|end| format!("{first}.0.2.{last}{end}")) {
                assert_eq!(read(format!("{line}\n")), read(format!("{line} #\n")), "{line:?}");
                quick += u32::from(plain_v4(line.as_bytes()).is_some());
            }
        }
        assert_eq!(quick, 4 * 4 * 5, "whatever is plain");
    }
}
