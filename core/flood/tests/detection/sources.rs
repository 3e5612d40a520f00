//! Tests what a finding says about the senders of a flood.

use std::net::IpAddr;

use sluice_flood::detect::{Group, Settings, Sources};
use sluice_flood::mine::Packet;
use sluice_frames::floods::Flood;
use sluice_policy::Origin;

use super::world::{SERVER, SERVER6, World};

/// Describes 400 packets, given the source and the TTL of each.
fn sources(sender: impl Fn(u32) -> ([u8; 4], u8)) -> Sources {
    let packet = |number| {
        let (source, ttl) = sender(number);
        let header = [8, 0, 0x45, 0, 0, 20, 0, 0, 0, 0, ttl, 47, 0, 0];
        Packet::parse(&[&[0; 12][..], &header[..], &source[..], &[203, 0, 113, 10][..]].concat(), 34).unwrap()
    };
    let packets: Vec<Packet> = (0..400).map(packet).collect();
    Sources::of(&packets.iter().collect::<Vec<_>>(), &[])
}

fn scattered(number: u32) -> [u8; 4] {
    [198, 18 + (number / 256) as u8, number as u8, 7]
}

#[test]
fn spoofed_floods_look_forged_and_reflected_ones_do_not() {
    for (flood, server, is_forged) in [
        (Flood::Syn, SERVER, true),
        (Flood::Syn, SERVER6, true),
        (Flood::Ntp, SERVER, false),
        (Flood::DnsFragments, SERVER, false),
    ] {
        let mut world = World::with_baseline(server, Settings::default());
        world.run(500, 500, |number, server| flood.frame(number, server));
        let sources = &world.findings[0].1.sources;
        assert_eq!(sources.forged.is_some(), is_forged, "{flood:?} to {server}: {:?}", sources.forged);
        assert!(!sources.prefixes.is_empty() && sources.addresses > 1, "{flood:?} to {server}");
    }
}

#[test]
fn each_sign_of_forgery_is_named() {
    let reason = |sources: Sources| sources.forged.unwrap_or_default();
    assert!(reason(sources(|number| (scattered(number), 57))).contains("equally far"));
    assert!(reason(sources(|number| (scattered(number), number as u8))).contains("no real path"));
    assert!(
        reason(sources(|number| ([number as u8, 18, 0, 7], 50 + number as u8 % 9)))
            .contains("no host can have")
    );
}

#[test]
fn real_senders_do_not_look_forged() {
    let ordinary_ttl = |number: u32| [64_u8, 128, 255][number as usize % 3] - 5 - (number % 20) as u8;
    for (senders, sources) in [
        ("a large botnet", sources(|number| (scattered(number), ordinary_ttl(number)))),
        ("a few busy hosts", sources(|number| (scattered(number % 40), 57))),
        ("one data centre", sources(|number| ([10, 0, number as u8 % 4, (number / 4) as u8], 63))),
        ("DHCP clients", sources(|_| ([0; 4], 64))),
    ] {
        assert_eq!(sources.forged, None, "{senders}");
    }
}

#[test]
fn the_largest_prefixes_countries_and_systems_come_first() {
    let mut sources = sources(|number| {
        (if number % 4 == 0 { scattered(number) } else { [192, 0, 2, number as u8 % 4] }, 57)
    });
    let system = Origin { asn: Some(64500), as_name: Some("Example".to_owned()), ..Origin::default() };
    let country = |code: &str| Origin { country: Some(code.to_owned()), ..Origin::default() };
    sources.locate(|address| match address {
        IpAddr::V4(address) if address.octets()[0] == 192 => country("NL").or(&system),
        _ => country("GB"),
    });
    assert_eq!((sources.samples, sources.addresses, sources.prefixes.len()), (400, 103, 5));
    let group = |samples, origin| Group { samples, origin };
    assert_eq!(sources.prefixes[0], ("192.0.2.0/24".parse().unwrap(), group(300, country("NL").or(&system))));
    assert_eq!(sources.countries, [group(300, country("NL")), group(100, country("GB"))]);
    assert_eq!(sources.systems, [group(300, system)]);
    assert_eq!(serde_json::from_slice::<Sources>(&serde_json::to_vec(&sources).unwrap()).unwrap(), sources);
}
