//! The frames on which expressions are compared.

use std::fs::File;
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_capture::Reader;
use sluice_e2e::packets::Generator;
use sluice_frames::{
    Extension, Ipv4, Ipv6, ethernet, ethernet_to, icmp, ported, tag, tcp, udp, udp_carrying,
};

/// Returns every kind of frame that the grammar names, a truncated copy of each, and random frames.
pub fn generated() -> Vec<Vec<u8>> {
    let mut rng = StdRng::seed_from_u64(1);
    let whole = [ip(), encapsulated(), without_ip()].concat();
    let truncated: Vec<_> =
        whole.iter().map(|frame| frame[..rng.random_range(12..frame.len())].to_vec()).collect();
    let mut generator = Generator::new(rng);
    [whole, truncated, (0..200).map(|_| generator.frame()).collect()].concat()
}

/// Returns the captured bytes of every frame in the directory's files.
pub fn captured(folder: &Path) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    for entry in folder.read_dir().expect("SLUICE_CAPTURES is a directory") {
        let file = File::open(entry.expect("a directory entry").path()).expect("the capture opens");
        let mut reader = Reader::new(file).expect("every file is a capture");
        while let Some(frame) = reader.next_frame().expect("the capture is intact") {
            frames.push(frame.bytes[..frame.captured].to_vec());
        }
    }
    frames
}

fn ip() -> Vec<Vec<u8>> {
    let mut payloads = vec![
        (6, tcp(40000, 80, 0x02)),
        (6, [&tcp(40000, 80, 0x18)[..], b"GET / HTTP/1.1\r\n"].concat()),
        (6, tcp(443, 1000, 0x12)),
        (17, udp(40000, 53)),
        (17, udp_carrying(123, 8000, &[0x17, 0, 3, 42])),
        (132, ported(53, 80)),
        (1, icmp(8, 0)),
        (58, icmp(128, 0)),
    ];
    let mut frames = Vec::new();
    for (protocol, payload) in &payloads {
        frames.push(Ipv4 { options: vec![1; 8], ttl: 3, ..Ipv4::default() }.frame(*protocol, payload));
        frames.extend(
            [0x2000, 0x0010].map(|fragment| Ipv4 { fragment, ..Ipv4::default() }.frame(*protocol, payload)),
        );
        for chain in [&[44][..], &[0, 43, 60], &[51]] {
            frames.push(
                Ipv6::behind(chain.iter().copied().map(Extension::short).collect()).frame(*protocol, payload),
            );
        }
    }
    payloads.extend([2, 9, 47, 50, 103, 112].map(|protocol| (protocol, vec![0x11; 24])));
    for (protocol, payload) in &payloads {
        frames.extend([Ipv4::default().frame(*protocol, payload), Ipv6::default().frame(*protocol, payload)]);
    }
    frames.push(Ipv6::behind(vec![Extension::short(60); 8]).frame(6, &tcp(1, 80, 0x02)));
    frames.push(Ipv4::default().frame(51, &[&[6, 1][..], &[7; 10], &tcp(1, 80, 0x02)].concat()));
    frames
}

fn encapsulated() -> Vec<Vec<u8>> {
    let label = |label: u32, is_last: bool| (label << 12 | u32::from(is_last) << 8 | 64).to_be_bytes();
    let mut frames = Vec::new();
    for (inner, ppp) in [
        (Ipv4::default().frame(6, &tcp(40000, 80, 0x02)), 0x21),
        (Ipv4::default().frame(17, &udp(40000, 53)), 0x21),
        (Ipv6::default().frame(17, &udp(40000, 53)), 0x57),
    ] {
        let packet = &inner[14..];
        let geneve = [&[1, 0, 0x65, 0x58, 0, 0, 7, 0, 0, 0, 0, 0][..], &inner].concat();
        let mpls = ethernet(0x8847, &[&label(100, true), packet].concat());
        frames.extend([
            tag(0x8100, 10, &inner),
            tag(0x9100, 0xe000 | 100, &inner),
            tag(0x88a8, 100, &tag(0x8100, 10, &inner)),
            tag(0x8100, 10, &mpls),
            mpls,
            ethernet(0x8847, &[&label(200, false), &label(100, true), packet].concat()),
            ethernet(0x8864, &[&[0x11, 0, 0, 7, 0, packet.len() as u8 + 2, 0, ppp], packet].concat()),
            Ipv4::default().frame(17, &udp_carrying(40000, 6081, &geneve)),
            Ipv6::default().frame(17, &udp_carrying(40000, 6081, &geneve)),
        ]);
    }
    frames
}

fn without_ip() -> Vec<Vec<u8>> {
    let padded = |start: &[u8]| [start, &[0; 46][start.len()..]].concat();
    let arp =
        padded(&[0, 1, 8, 0, 6, 4, 0, 1, 2, 0, 0, 0, 0, 1, 192, 0, 2, 1, 0, 0, 0, 0, 0, 0, 198, 51, 100, 77]);
    let mut frames = vec![ethernet_to([0xff; 6], 0x0806, &arp), ethernet(0x8035, &arp)];
    let decnet = padded(&[0, 0, 2, 1, 4, 2, 4]);
    frames.extend(
        [0x6001, 0x6002, 0x6003, 0x6004, 0x6007, 0x809b, 0x80f3, 0x8137, 0x8863]
            .map(|kind| ethernet(kind, &decnet)),
    );
    let llc: [&[u8]; 7] = [
        &[0x42, 0x42, 3],
        &[0xf0, 0xf0, 0],
        &[0xe0, 0xe0, 1],
        &[0xaa, 0xaa, 3, 8, 0, 7, 0x80, 0x9b],
        &[0xfe, 0xfe, 3, 0x81],
        &[0xfe, 0xfe, 3, 0x82],
        &[0xfe, 0xfe, 0xaf],
    ];
    frames.extend(llc.map(|header| ethernet(46, &padded(header))));
    frames.extend(
        [15, 16, 18, 24, 27].map(|kind| ethernet(46, &padded(&[0xfe, 0xfe, 3, 0x83, 0, 0, 0, kind]))),
    );
    frames
}
