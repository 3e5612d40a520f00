//! Tests the forms of address lists, the errors for ambiguous ones, and the signs of truncation.

mod chosen;
mod ends;
pub mod packed;
mod partial;
mod published;
mod tables;

use sluice_policy::ListFormat;
use sluice_sets::{AddressList, is_blank, read_complete_list, read_list};

pub fn shown(list: &AddressList) -> String {
    list.addresses.iter().map(|net| net.to_string()).collect::<Vec<_>>().join(" ")
}

/// Returns the list's prefixes, or its error.
fn read(text: impl AsRef<[u8]>) -> String {
    read_list(text.as_ref(), ListFormat::Plain).map_or_else(|error| error.to_string(), |list| shown(&list))
}

#[track_caller]
fn assert_read(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        assert_eq!(read(text), *expected, "{text:?}");
    }
}

#[track_caller]
fn assert_rejected(cases: &[(&str, &str)]) {
    for (text, part) in cases {
        let error = read_list(text.as_bytes(), ListFormat::Plain).expect_err(text).to_string();
        assert!(error.contains(part), "{text:?}: {error}");
    }
}

#[test]
fn plain_list_has_comments_addresses_and_host_bits() {
    let text = "\u{feff}# head\n192.0.2.0/25 ; SBL1\r\n192.0.2.130/25#x\n\n  2001:db8::1\n203.0.113.7";
    let list = read_list(text.as_bytes(), ListFormat::Plain).expect("a list");
    assert_eq!(shown(&list), "192.0.2.0/24 203.0.113.7/32 2001:db8::1/128");
    assert_eq!((list.entries, list.normalised), (4, 1));
    assert_read(&[("", ""), ("# none\n", ""), ("; none\n", ""), ("; 192.0.2.7 was removed\n", "")]);
}

#[test]
fn encoding_and_line_ends_do_not_change_the_result() {
    for end in ["\n", "\r\n", "\r"] {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}# Büro{end}192.0.2.0/24{end}2001:db8::/32{end}");
            for bytes in [
                text.clone().into_bytes(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                text.chars().flat_map(|char| u32::from(char).to_le_bytes()).collect(),
            ] {
                assert_eq!(read(&bytes), "192.0.2.0/24 2001:db8::/32", "{bytes:?}");
                assert_eq!(shown(&read_complete_list(&bytes, &[]).expect("a list")), read(&bytes));
            }
        }
        assert!(read(format!("192.0.2.1{end}{end}x{end}")).starts_with("line 3:"));
    }
    assert_eq!(read(b"# B\xfcro\n192.0.2.0/24 ; caf\xe9\n"), "192.0.2.0/24");
    assert!(read(b"192.0.2.1\n192.0.2.\xff\n").starts_with("line 2:"));
}

#[test]
fn white_space_alone_is_blank() {
    for blank in [&b""[..], b"\n", b" \t\r\n", b"\xef\xbb\xbf\n", b"\xff\xfe\r\0\n\0"] {
        assert!(is_blank(blank), "{blank:?}");
    }
    assert!(!is_blank(b"# none\n") && !is_blank(b"\xff"));
}

#[test]
fn ranges_and_netmasks_become_prefixes() {
    assert_read(&[
        ("192.0.2.1-192.0.2.4\n", "192.0.2.1/32 192.0.2.2/31 192.0.2.4/32"),
        ("192.0.2.0 - 192.0.2.255 scanners\n", "192.0.2.0/24"),
        ("2001:db8::-2001:db8::ff\n", "2001:db8::/120"),
        ("0.0.0.0-255.255.255.255\n", "0.0.0.0/0"),
        ("255.255.255.254-255.255.255.255\n", "255.255.255.254/31"),
        ("192.0.2.0/255.255.255.0\n", "192.0.2.0/24"),
        ("192.0.2.0 255.255.255.0\n", "192.0.2.0/24"),
        ("192.0.2.0 netmask 255.255.255.0\n", "192.0.2.0/24"),
        ("192.0.2.0 0.0.0.255\n", "192.0.2.0/24"),
        ("192.0.2.0 /24 office\n", "192.0.2.0/24"),
    ]);
}

#[test]
fn leading_zeros_in_a_prefix_are_decimal() {
    assert_eq!(read("010.000.002.000/24\n"), read("10.0.2.0/24\n"));
}

#[test]
fn error_names_the_line_and_the_cause() {
    assert_rejected(&[
        ("192.0.2.0/24\nevil.example\n", "line 2: \"evil.example\" is not a prefix"),
        ("evil.example\n192.0.2.0/24\n", "line 1: \"evil.example\" is not a prefix"),
        ("0.0.0.0 evil.example", "hosts file"),
        ("192.0.2.0/33", "line 1:"),
        ("<!DOCTYPE html>\n<p>Your address 192.0.2.7 is blocked</p>\n", "line 1:"),
        ("192.0.2.9-192.0.2.1", "is a reversed range: write 192.0.2.1-192.0.2.9"),
        ("192.0.2.9-2001:db8::1", "mixes IPv4 and IPv6"),
        ("192.0.2.0/255.0.255.0", "invalid netmask"),
        ("192.000.002.007", "leading zeros"),
        ("192.0.2.7:8080", "has a port"),
        ("\u{1b}[31mx", r"\u{1b}[31mx"),
    ]);
    assert!(read(b"\x1f\x8b\x08").contains("download it again"));
    assert!(read(b"PK\x03\x04").contains("unpack it"));
    assert!(read("x".repeat(1000)).len() < 200);
}

#[test]
fn last_line_that_may_continue_is_rejected() {
    for (text, is_whole) in [
        ("198.51.100.7\n203.0.113.0/2", false),
        ("name,network\nx,192.0.0.0/2", false),
        ("2001:db8::/12", false),
        ("203.000.113.000/2", false),
        ("192.0.0.0/2\n", true),
        ("192.0.0.0/2 # and no more", true),
        ("192.0.2.7 ; near 192.0.0.0/2", true),
        ("192.0.2.0/24", true),
        ("10.0.0.0/8", true),
        ("0.0.0.0/0", true),
    ] {
        assert_eq!(!read(text).contains("may be cut short"), is_whole, "{text}");
        assert!(read_complete_list(text.as_bytes(), &[]).is_ok(), "{text}");
    }
}
