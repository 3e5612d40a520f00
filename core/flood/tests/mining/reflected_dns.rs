//! Small reflected DNS replies beside the answers to the host's own queries.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_flood::mine::{Options, Pattern, mine};
use sluice_frames::clients::dns_query_for;
use sluice_frames::udp_carrying;

use super::frames::{Frame, Sender, noise, sample};

/// Empty lists mean random names and ids.
fn replies(random: &mut StdRng, names: &[&str], ids: &[u16], servers: u32) -> Vec<Frame> {
    let reply = |at: usize| {
        let name = names
            .get(at % names.len().max(1))
            .map_or(format!("host{}.example", random.random::<u16>()), |name| (*name).to_owned());
        let id = ids.get(at % ids.len().max(1)).copied().unwrap_or(random.random());
        let length = random.random_range(0..300);
        let mut message = [dns_query_for(id, &name, 1), noise(random, length)].concat();
        message[2..4].copy_from_slice(&[0x81, 0x80 + at as u8 % 5]);
        let sender = Sender {
            host: random.random_range(0..servers),
            ttl: random.random_range(40..120),
            is_ipv6: false,
        };
        let datagram = udp_carrying(53, random.random_range(1024..=u16::MAX), &message);
        sender.frame(random, 17, &datagram)
    };
    (0..600).map(reply).collect()
}

/// Returns the patterns, with the flood and the ordinary replies.
fn mined(random: &mut StdRng, names: &[&str], ids: &[u16], servers: u32) -> (Vec<Pattern>, [Vec<Frame>; 2]) {
    let [flood, ordinary] = [replies(random, names, ids, servers), replies(random, &[], &[], 500)];
    (mine(&sample(&flood), &sample(&ordinary), &Options::default()).patterns, [flood, ordinary])
}

const FLOODS: [(&[&str], &[u16]); 2] = [(&["Big.example", "sl", "a.b.c.org"], &[]), (&[], &[0x1234, 7])];

pub fn cases(random: &mut StdRng) -> Vec<(Pattern, Vec<Frame>)> {
    let of_flood = |(names, ids)| {
        let (patterns, frames) = mined(random, names, ids, 5_000);
        patterns.into_iter().map(move |pattern| (pattern, frames.concat()))
    };
    FLOODS.into_iter().flat_map(of_flood).collect()
}

#[test]
fn a_few_names_or_ids_get_patterns_only_if_many_servers_send_them() {
    let random = &mut StdRng::seed_from_u64(1);
    for (names, ids) in FLOODS {
        let (patterns, [flood, _]) = mined(random, names, ids, 5_000);
        let matched = |frames: &[Frame]| {
            sample(frames).iter().filter(|packet| patterns.iter().any(|one| one.matches(packet))).count()
        };
        assert!(matched(&flood) >= 590, "{names:?} {ids:?}: {}", matched(&flood));
        assert_eq!(matched(&replies(random, &[], &[], 500)), 0);
        assert!(patterns.iter().all(|pattern| pattern.tcpdump().is_some()));
        assert_eq!(mined(random, names, ids, 13).0, []);
    }
}
