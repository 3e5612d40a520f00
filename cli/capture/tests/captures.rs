//! Tests the reader on captures that are built here from the format specifications.

use std::assert_matches;
use std::io::Write;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use sluice_capture::{CaptureError, Frame, Reader};

const IP: [u8; 20] = [0x45, 0, 0, 20, 0, 0, 0, 0, 64, 6, 0, 0, 192, 0, 2, 1, 192, 0, 2, 2];
const MAC: [u8; 6] = [2, 0, 0, 0, 0, 7];

fn ethernet(source: [u8; 6]) -> Vec<u8> {
    [&[0; 6][..], &source, &[8, 0], &IP].concat()
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

fn pcap(link_type: u32, packet: &[u8]) -> Vec<u8> {
    let length = packet.len() as u32;
    [words(&[0xa1b2_c3d4, 0x4_0002, 0, 0, 65535, link_type, 7, 0, length, length]), packet.to_vec()].concat()
}

fn block(kind: u32, body: &[u8]) -> Vec<u8> {
    let mut body = body.to_vec();
    body.resize(body.len().next_multiple_of(4), 0);
    let length = body.len() as u32 + 12;
    [words(&[kind, length]), body, words(&[length])].concat()
}

fn pcapng(blocks: &[Vec<u8>]) -> Vec<u8> {
    [block(0x0a0d_0d0a, &words(&[0x1a2b_3c4d, 1, u32::MAX, u32::MAX])), blocks.concat()].concat()
}

fn interface(link_type: u32, options: &[u8]) -> Vec<u8> {
    block(1, &[&words(&[link_type, 0]), options].concat())
}

fn packet(kind: u32, interface: u32, data: &[u8]) -> Vec<u8> {
    let length = data.len() as u32;
    block(kind, &[&words(&[interface, 0, 2_500_000, length, length]), data].concat())
}

fn read(capture: &[u8]) -> Result<Vec<Frame>, CaptureError> {
    let mut reader = Reader::new(capture)?;
    std::iter::from_fn(|| reader.next_frame().transpose()).collect()
}

#[track_caller]
fn only_frame(capture: &[u8]) -> Frame {
    let mut frames = read(capture).expect("a capture");
    assert_eq!(frames.len(), 1);
    frames.remove(0)
}

#[test]
fn supported_link_types_yield_ethernet_frames() {
    let cooked = [&[0, 0, 0, 1, 0, 6][..], &MAC, &[0, 0, 8, 0], &IP].concat();
    let cooked_v2 = [&[8, 0, 0, 0, 0, 0, 0, 2, 0, 1, 0, 6][..], &MAC, &[0, 0], &IP].concat();
    for (link_type, data, source) in [
        (1, ethernet(MAC), MAC),
        (0x2400_0001, ethernet(MAC), MAC),
        (113, cooked, MAC),
        (276, cooked_v2, MAC),
        (101, IP.to_vec(), [0; 6]),
        (228, IP.to_vec(), [0; 6]),
    ] {
        assert_eq!(only_frame(&pcap(link_type, &data)).bytes, ethernet(source), "{link_type}");
    }
    assert_eq!(only_frame(&pcap(101, &[0x60; 40])).bytes[12..14], [0x86, 0xdd]);
}

#[test]
fn gzip_is_unpacked_and_its_truncation_is_reported() {
    let mut packer = GzEncoder::new(Vec::new(), Compression::default());
    packer.write_all(&pcap(1, &ethernet(MAC))).expect("written");
    let packed = packer.finish().expect("packed");
    assert_eq!(only_frame(&packed).bytes, ethernet(MAC));
    assert_matches!(read(&packed[..packed.len() - 12]), Err(CaptureError::Truncated { .. }));
}

#[test]
fn unusual_blocks_and_options_are_tolerated() {
    // An interface name in Latin-1, without an end-of-options marker.
    let described = interface(1, &[2, 0, 2, 0, b'B', 0xfc, 0, 0]);
    let broken_statistics = block(5, &[1]);
    let obsolete_with_drops = packet(2, 9 << 16, &ethernet(MAC));
    let frame = only_frame(&pcapng(&[described, broken_statistics, obsolete_with_drops]));
    assert_eq!((frame.bytes, frame.time), (ethernet(MAC), Duration::from_millis(2500)));
}

#[test]
fn other_link_types_are_skipped_and_keep_their_numbers() {
    let interfaces = [interface(1, &[]), interface(105, &[])].concat();
    let capture = pcapng(&[interfaces, packet(6, 1, b"radio"), packet(6, 0, &ethernet(MAC))]);
    let mut reader = Reader::new(&capture[..]).expect("a capture");
    assert!(reader.next_frame().expect("a frame").is_some());
    assert_eq!(reader.packets(), 2);
    assert_eq!(reader.notes(), ["skipped 1 packet of link type 105 (neither Ethernet nor IP)"]);
    assert_matches!(read(&pcap(105, b"radio")), Err(CaptureError::AllSkipped { .. }));
}

#[test]
fn merged_tcp_packet_gets_its_length() {
    let mut frame = ethernet(MAC);
    frame[17] = 0;
    assert_eq!(only_frame(&pcap(1, &frame)).bytes, frame, "a short packet with length 0 is malformed");
    frame.resize(3014, 0);
    assert_eq!(only_frame(&pcap(1, &frame)).bytes[16..18], 3000u16.to_be_bytes());
}

#[test]
fn every_truncation_inside_a_record_is_an_error() {
    let head = pcapng(&[interface(1, &[])]);
    let whole = [head.clone(), packet(6, 0, &ethernet(MAC))].concat();
    for (capture, begin) in [(whole, head.len()), (pcap(1, &ethernet(MAC)), 24)] {
        for end in begin + 1..capture.len() {
            let result = read(&capture[..end]);
            assert_matches!(result, Err(CaptureError::Truncated { offset }) if offset == begin as u64, "{end}");
        }
    }
}
