//! Runs the policies of the guide for game and voice servers with its three programs.

use std::thread::sleep;
use std::time::{Duration, Instant};

use sluice_e2e::protection::PATIENCE;

use super::floods::{datagram, junk, mumble_pings, stun_binding_request, twice};
use super::scenario::Scenario;
use super::stage::Stage;
use crate::doc_steps::recipe;

fn start(server: (&'static str, u16)) -> Stage {
    let [protection, filter] =
        ["voice.yaml", "first-packets.yaml"].map(|name| recipe("game-servers", name).text);
    let stage = Stage::with_policies(&Scenario { server, ..super::UDP }, &protection).unwrap();
    stage.fleet.write_policy("first-packets.yaml", &filter).unwrap();
    stage.fleet.wait_ready("first-packets", 1, "", PATIENCE).unwrap();
    stage
}

fn assert_scores(stage: &Stage, client: &str, host: usize, at_least: f64) {
    let score = stage.score(client, host);
    println!("{client}: {score:.2}");
    assert!(score >= at_least, "{client}: {score}{}", stage.fleet.log_tails());
}

mod slow {
    use super::*;

    #[test]
    fn an_enet_game_gets_its_players_and_no_junk() {
        let stage = start(("game", 7777));
        let mut flooding = stage.flood(1_000, junk::<7777>);
        let since = Instant::now();
        assert_scores(&stage, "player 5", 0, 0.99);
        // One random payload in 16,384 passes the check.
        assert!(flooding.share_dropped(since) > 0.999);
    }

    #[test]
    fn a_call_through_coturn_begins_beside_junk_and_lasts_beside_forged_requests() {
        let stage = start(("coturn", 3478));
        let mut junk = stage.flood(500, junk::<3478>);
        let since = Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(|| assert_scores(&stage, "call 15", 0, 0.99));
            sleep(Duration::from_secs(10));
            let mut requests = stage
                .flood(1_000, |number, server| datagram(number, server, 3478, &stun_binding_request(number)));
            sleep(Duration::from_secs(3));
            assert!(requests.share_dropped_during(Duration::from_secs(6)) > 0.85);
        });
        assert_eq!(junk.share_dropped(since), 1.0);
    }

    #[test]
    fn a_new_mumble_client_has_udp_beside_a_flood_that_repeats_itself() {
        let stage = start(("mumble", 64738));
        let mut flooding = stage.flood(1_000, |number, server| mumble_pings(twice(number, 1_000), server));
        sleep(Duration::from_secs(5));
        let since = Instant::now();
        for host in 0..3 {
            assert_scores(&stage, "mumble", host, 1.0);
        }
        assert!(flooding.share_dropped(since) > 0.85);
    }
}
