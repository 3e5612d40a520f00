//! Follows the firewall guide with the real CrowdSec, which reads the log of nginx.

use std::time::{Duration, Instant};

use sluice_e2e::protection::PATIENCE;
use sluice_testkit::process::eventually;

use super::WEB;
use super::scenario::Scenario;
use super::stage::Stage;
use crate::doc_steps::recipe;

/// The guide promises this delay between a decision and its drops.
const MAX_DELAY: Duration = Duration::from_secs(15);
const VISITOR: usize = 1;
const BOTS: [usize; 2] = [2, 3];

/// Runs CrowdSec's command line client beside the operator, and returns its output.
fn cscli(stage: &Stage, arguments: &str) -> String {
    let mut process = stage.run(&stage.fleet.hub, &format!("cscli {arguments}"), "").unwrap();
    assert!(process.wait(PATIENCE).unwrap().success(), "{}", process.log());
    process.log()
}

fn is_served(stage: &Stage, host: usize) -> bool {
    stage.ask("impatient_curl", host).is_ok()
}

mod slow {
    use super::*;

    #[test]
    fn bots_that_crowdsec_bans_are_dropped_until_the_bans_end() {
        let stage = Stage::start(&Scenario { server: ("nginx_with_log", 80), ..WEB }, "Auto").unwrap();
        let crowdsec = stage.run(&stage.fleet.hub, "serve_crowdsec", "").unwrap();
        let started =
            eventually(PATIENCE, || Ok(crowdsec.log().contains("Starting processing data").then_some(())));
        started.unwrap_or_else(|error| panic!("{error}: {}", crowdsec.log()));

        let key = stage.directory.path().join("crowdsec.key");
        let configuration = recipe("firewall", "fleet.yaml").text;
        let configuration = configuration.replace("/etc/sluice/crowdsec.key", key.to_str().unwrap());
        stage.fleet.write_policy("fleet.yaml", &configuration).unwrap();
        stage.fleet.write_policy("crowdsec.yaml", &recipe("firewall", "crowdsec.yaml").text).unwrap();
        stage.fleet.wait_ready("crowdsec", 1, "", PATIENCE).unwrap();

        for bot in BOTS {
            stage.ask("scanner", bot).unwrap();
            let address = format!("100.96.{bot}.1");
            let decided = eventually(PATIENCE, || {
                Ok(cscli(&stage, "decisions list -o raw").contains(&address).then(Instant::now))
            });
            let decided_at = decided.unwrap_or_else(|error| panic!("{error}: {}", crowdsec.log()));
            let dropped = eventually(MAX_DELAY, || Ok((!is_served(&stage, bot)).then_some(())));
            dropped.unwrap_or_else(|error| panic!("{error}: {}", stage.fleet.log_tails()));
            println!("{address} was dropped {:.1?} after the decision", decided_at.elapsed());
            assert!(is_served(&stage, VISITOR));
        }

        cscli(&stage, "decisions delete --all");
        let lifted =
            eventually(MAX_DELAY, || Ok(BOTS.iter().all(|bot| is_served(&stage, *bot)).then_some(())));
        lifted.unwrap_or_else(|error| panic!("{error}: {}", stage.fleet.log_tails()));
    }
}
