//! Tests which senders a defence bans or spares.

use sluice_flood::detect::Reaction::{Accepted, Answered, Unanswered};
use sluice_flood::mitigation::MitigationPhase::Enforced;
use sluice_frames::patched;

use super::{FLOOD, one_node, to_port};
use crate::detection::defences::{from, imitation};
use crate::detection::world::Sampled;

const PROXY: [u8; 4] = [192, 0, 2, 1];

#[test]
fn few_sources_are_banned_unless_they_are_clients_or_get_answers() {
    let few = |reaction, is_fixed: bool| {
        move |number: u64, server| {
            let request = imitation(7, reaction)(if is_fixed { 0 } else { number }, server);
            let sampled = from([192, 0, 2, (number >> 8) as u8 % 5], request);
            let frame = patched(sampled.frame, 18, &(number as u16).to_be_bytes());
            Sampled { frame: patched(frame, 34, &(number as u16 | 0x8000).to_be_bytes()), ..sampled }
        }
    };
    for (reaction, is_fixed, are_clients, is_banned) in [
        (Unanswered, false, false, true),
        (Answered, true, false, false),
        (Answered, false, false, false),
        (Unanswered, false, true, false),
    ] {
        let mut fleet = one_node();
        fleet.run(8_000, 400 * u64::from(are_clients), few(Answered, false));
        fleet.run(5_000, FLOOD, few(reaction, is_fixed));
        assert_eq!(fleet.vectors(Enforced) == ["heavy-sources"], is_banned, "{reaction:?}, {is_fixed}");
        assert!(
            !is_banned
                || (fleet.tested(few(reaction, is_fixed)), fleet.tested(imitation(7, Answered)))
                    == (1.0, 0.0)
        );
    }
}

#[test]
fn a_challenge_spares_a_busy_proxy_until_the_flood_forges_its_address() {
    let proxy = |reaction| move |number, server| from(PROXY, imitation(0, reaction)(number, server));
    let mut fleet = one_node();
    fleet.run(10_000, 800, proxy(Accepted));
    fleet.run(1_500, FLOOD, imitation(0, Answered));
    assert_eq!((fleet.tested(imitation(0, Answered)), fleet.tested(proxy(Accepted))), (1.0, 0.0));
    fleet.run(1_500, FLOOD, proxy(Answered));
    assert_eq!(fleet.tested(proxy(Answered)), 1.0);
}

#[test]
fn a_new_proxy_is_spared_unless_the_flood_forges_its_address() {
    for (forged, tested) in [(PROXY, 1.0), ([192, 0, 2, 2], 0.0)] {
        let mut fleet = one_node();
        fleet.run(1_500, FLOOD, imitation(0, Answered));
        fleet.run(3_000, 20_000, |number, server| match number % 50 {
            0 => from(PROXY, imitation(0, Accepted)(number, server)),
            _ => from(forged, imitation(0, Unanswered)(number, server)),
        });
        assert_eq!(
            fleet.tested(|number, server| from(PROXY, imitation(0, Accepted)(number, server))),
            tested
        );
    }
}

#[test]
fn a_new_stream_is_spared_among_a_flood_at_random_ports() {
    let junk = |number: u64, server| to_port((number >> 9) as u16, imitation(7, Unanswered)(number, server));
    let stream = |number, server| to_port(5004, from(PROXY, junk(number, server)));
    let mut fleet = one_node();
    fleet.run(1_500, FLOOD, junk);
    fleet.run(
        4_000,
        FLOOD,
        |number, server| if number % 300 == 0 { stream(number, server) } else { junk(number, server) },
    );
    assert!(fleet.tested(stream) == 0.0 && fleet.tested(junk) > 0.99);
}
