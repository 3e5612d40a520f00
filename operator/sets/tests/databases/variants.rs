//! One table in the forms in which editors and spreadsheets save it.

use super::{look_up, select};
use crate::lists::packed::gzip;

const TABLE: [[&str; 5]; 4] = [
    ["start_ip", "end_ip", "country", "asn", "as_name"],
    ["198.18.0.0", "198.18.2.255", "NL", "64500", "Één BV"],
    ["198.18.4.0", "198.18.4.255", "GB", "64501", "Example"],
    ["198.18.8.0", "198.18.8.255", "NA", "64502", ""],
];

fn written(row: impl Fn([&str; 5]) -> String) -> String {
    TABLE.map(|cells| row(cells) + "\n").concat()
}

#[track_caller]
fn assert_same(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    assert_eq!(select(bytes, "NA NL"), "198.18.0.0/23 198.18.2.0/24 198.18.8.0/24", "{text}");
    assert_eq!(select(bytes, "AS64501"), "198.18.4.0/24", "{text}");
    assert_eq!(look_up(&[bytes], "198.18.1.7"), "NL, AS64500 Één BV", "{text}");
}

#[test]
fn separators_quotes_and_the_order_of_columns_do_not_matter() {
    for separator in [",", ", ", ";", "; ", "\t", "|"] {
        for text in [
            written(|cells| cells.join(separator)),
            written(|cells| cells.join(separator) + separator),
            written(|cells| cells.map(|cell| format!("\"{cell}\"")).join(separator)),
            written(|cells| [&cells[..], &["7"][..]].concat().join(separator)),
        ] {
            assert_same(text.as_bytes());
        }
    }
    for separator in [",", ";", "\t"] {
        assert_same(written(|[a, b, c, d, e]| [e, d, c, b, a].join(separator)).as_bytes());
    }
}

#[test]
fn encodings_line_ends_and_extra_rows_do_not_matter() {
    let plain = written(|cells| cells.join(","));
    let (header, rows) = plain.split_once('\n').expect("two lines");
    for text in [
        format!("\u{feff}{plain}"),
        plain.replace('\n', "\r\n"),
        plain.replace('\n', "\r"),
        plain.replace('\n', "\n  \n"),
        plain.trim_end().to_owned(),
        plain.replace("64500", "64500.0"),
        plain.replace("Één BV", " Één BV "),
        plain.replace("Één BV", "\"Één\nBV\""),
        format!("{plain},,,,\n,,,,\n"),
        format!("{plain}{header}\n"),
        format!("sep=,\n{plain}"),
        format!("Networks by country\nExported:,2026-01-01\n\n{plain}"),
        format!("Range,,Origin,,\n{plain}"),
        format!("{header}\n(v4),(v4),(ISO),(number),(text)\n{rows}"),
        format!("{}\n{rows}", header.to_uppercase()),
        format!("Start IP ,End IP ,Country ,ASN ,AS Name \n{rows}"),
        rows.to_owned(),
    ] {
        assert_same(text.as_bytes());
    }
    assert_same(&plain.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    assert_same(&gzip(plain.as_bytes()));
}

#[test]
fn a_doubtful_form_is_rejected_with_its_line() {
    let plain = written(|cells| cells.join(","));
    for (text, start) in [
        (format!("{plain}Total,,,193503,\n"), "line 5: "),
        (format!("```csv\n{plain}```\n"), "line 6: "),
        (plain.replace("64501", "about 64501"), "line 3: "),
        (plain.replace("64501", "64.501"), "line 3: "),
        (plain.replace("64501", "６４５０１"), "line 3: "),
        (plain.replace("64501", "#REF!"), "line 3: "),
        (plain.replace("GB", "Britain"), "line 3: "),
        ("start_ip,end_ip,country\n".to_owned(), "line 1: "),
    ] {
        let error = select(&text, "NL");
        assert!(error.starts_with(start), "{text}: {error}");
    }
}
