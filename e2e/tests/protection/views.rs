//! Sends known floods beside real clients, and compares every view of the attack with what was sent and what arrived.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::mpsc::Receiver;
use std::time::Instant;

use rand::prelude::*;
use serde_json::Value;
use sluice_crds::{AttackState, MitigationPhase};
use sluice_e2e::protection::flood::{Flooding, Rates};
use sluice_e2e::protection::{PATIENCE, SERVER, Site, protection};
use sluice_frames::floods::Flood;
use sluice_testkit::process::eventually;

use super::{SECOND, cli, site};
use crate::webhook::webhook;

const SEED: u64 = 11;
/// A view may be off by this share of the flood.
const TOLERANCE: f64 = 0.1;
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 80));
const FLEET: &str = "feedTargets: [{prefix: 127.0.0.1/32, ports: [8080]}]
notifications: {webhooks: [{url: 'http://127.0.0.1:8080/hook'}]}
addressPools: [{name: public, prefixes: [192.0.2.0/24], namespaces: [shop]}]
";
const POLICIES: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {namespace: shop, name: web}
spec:
  addresses: [192.0.2.80]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 198.51.100.11}]}
  healthCheck: {enabled: false}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: firewall}
spec:
  interfaces: {names: [eth0]}
  rules: [{name: no-gre, action: Drop, match: {protocols: [GRE]}}]
";

/// The floods of one attack, and the words in which the views must describe them.
struct Scenario {
    floods: &'static [Flood],
    target: IpAddr,
    kinds: &'static str,
    ports: Option<&'static str>,
    service: Option<&'static str>,
    state: AttackState,
}

/// One view's description of the attack.
#[derive(Debug)]
struct Description {
    view: &'static str,
    text: String,
    arriving: f64,
    passing: f64,
}

fn json(site: &Site, line: &str) -> Value {
    serde_json::from_str(&cli(site, line).unwrap()).unwrap()
}

fn from_json(view: &'static str, attack: &Value) -> Description {
    let rate = |field: &str| {
        attack[field]["packetsPerSecond"].as_f64().unwrap_or_else(|| panic!("{view}: {attack:#}"))
    };
    Description { view, text: attack.to_string(), arriving: rate("arriving"), passing: rate("passing") }
}

/// Reads the sentence that `status`, the Events and the webhooks share.
fn from_sentence(view: &'static str, text: &str) -> Description {
    let (before, after) =
        text.split_once(" packets/s arrive, and ").unwrap_or_else(|| panic!("{view}: {text}"));
    let arriving = before.rsplit(' ').next().unwrap().parse().unwrap();
    let passing = after.split(' ').next().unwrap().parse().unwrap();
    Description { view, text: text.to_owned(), arriving, passing }
}

/// Reads the row below the heading `ATTACK ON` that has this state. The two rates follow the state.
fn from_table(view: &'static str, output: &str, state: AttackState) -> Description {
    let mut rows = output.lines().skip_while(|line| !line.starts_with("ATTACK ON"));
    let row = rows.find(|row| row.contains(state.name())).unwrap_or_else(|| panic!("{view}: {output}"));
    let number = |cell: &str| match cell.strip_suffix('k') {
        Some(thousands) => 1e3 * thousands.parse::<f64>().unwrap(),
        None => cell.parse().unwrap(),
    };
    let mut rates = row.split_whitespace().skip_while(|cell| *cell != state.name()).skip(1).map(number);
    Description {
        view,
        text: row.to_owned(),
        arriving: rates.next().unwrap(),
        passing: rates.next().unwrap(),
    }
}

fn from_metrics(site: &Site, scenario: &Scenario) -> Description {
    let labels = format!(
        "{{target=\"{}/32\",service=\"{}\",kinds=\"{}\",ports=\"{}\",state=\"{}\"}}",
        scenario.target,
        scenario.service.unwrap_or_default(),
        scenario.kinds,
        scenario.ports.unwrap_or_default(),
        scenario.state.name()
    );
    let rate =
        |name| site.fleet.metric(&format!("sluice_attack_{name}_packets_per_second{labels}")).unwrap() as f64;
    Description { view: "metrics", arriving: rate("arriving"), passing: rate("passing"), text: labels }
}

fn descriptions(site: &Site, scenario: &Scenario) -> Vec<Description> {
    let listed = json(site, "mitigations --active -o json");
    let status = cli(site, "status").unwrap();
    let mut attack_lines = status.lines().filter(|line| line.starts_with("attack: "));
    vec![
        from_json("XdpMitigation", &listed["items"][0]["status"]["attack"]),
        from_table("mitigations", &cli(site, "mitigations --active").unwrap(), scenario.state),
        from_sentence("status", attack_lines.next().unwrap_or(&status)),
        from_table("top", &cli(site, "top --interval 1s").unwrap(), scenario.state),
        // The page shows the same JSON.
        from_json("page", &json(site, "top --interval 1s -o json")["attacks"][0]),
        from_metrics(site, scenario),
    ]
}

fn check(description: &Description, scenario: &Scenario, sent: Rates) {
    println!("{}: {} arrive, {} pass", description.view, description.arriving, description.passing);
    let words = scenario
        .kinds
        .split(',')
        .chain(scenario.ports)
        .chain(scenario.service)
        .chain([scenario.state.name()]);
    for word in words.chain([&*scenario.target.to_string()]) {
        assert!(description.text.contains(word), "no {word} in {description:#?}");
    }
    for (shown, actual) in [(description.arriving, sent.sent), (description.passing, sent.passed)] {
        assert!((shown - actual).abs() <= TOLERANCE * sent.sent, "{description:#?} for {sent:?}");
    }
}

fn run(site: &Site, messages: &Receiver<Value>, scenario: &Scenario, random: &mut StdRng) {
    let start = |flood: &Flood| {
        Flooding::of_rate(&site.fleet, *flood, scenario.target, random.random_range(3_000..6_000))
    };
    let mut floods: Vec<Flooding> = scenario.floods.iter().map(start).collect::<Result<_, _>>().unwrap();
    site.wait_for(|status| {
        let attack = status.attack.as_ref();
        attack.is_some_and(|attack| {
            attack.state == Some(scenario.state) && attack.kinds.as_deref() == Some(scenario.kinds)
        })
    })
    .unwrap();
    // The leader's rates cover three seconds.
    std::thread::sleep(3 * SECOND);

    let start = Instant::now();
    let mut descriptions = descriptions(site, scenario);
    let sent = floods.iter_mut().map(|flood| flood.rates_since(start)).reduce(Rates::plus).unwrap();
    println!("{sent:?}\n{}", cli(site, "mitigations --active").unwrap());
    if scenario.state == AttackState::Stopped {
        let mut received = std::iter::repeat_with(|| messages.recv_timeout(PATIENCE).unwrap());
        let outcome =
            received.find(|message| message["text"].as_str().unwrap().starts_with("Stopped: ")).unwrap();
        descriptions.push(from_sentence("webhook", outcome["text"].as_str().unwrap()));
    }
    for description in &descriptions {
        check(description, scenario, sent);
    }
    for (name, status) in site.mitigations().unwrap() {
        let claims_effect = status.phase == MitigationPhase::Enforced;
        assert!(!claims_effect || scenario.state != AttackState::Passing, "{name}: {status:#?}");
    }
    assert_eq!(site.clients.since(start).failures, Vec::<String>::new());

    drop(floods);
    let calm_status = || Ok(Some(cli(site, "status")?).filter(|status| !status.contains("attack: ")));
    eventually(8 * SECOND, calm_status).expect("the attack is over soon after its last packet");
    assert_eq!(json(site, "top --interval 1s -o json")["attacks"][0]["state"], "Over");
    // `wait_until_all_ended` also waits for the earlier plans, which a pause replaces.
    let ended_mitigations = || {
        let mitigations = site.mitigations()?;
        let have_ended = mitigations.iter().all(|(_, status)| status.ended_at.is_some());
        Ok(have_ended.then_some(mitigations))
    };
    eventually(PATIENCE, ended_mitigations).unwrap();
    // A flood that begins within three seconds belongs to the same attack.
    std::thread::sleep(5 * SECOND);
}

mod slow {
    /// The sender needs a core of its own to keep a steady rate.
    mod alone {
        use super::super::*;

        #[test]
        fn every_view_agrees_with_what_was_sent_and_what_arrived() {
            let files = [
                ("protection.yaml", &*protection(&["holdDown: 3s"])),
                ("fleet.yaml", FLEET),
                ("policies.yaml", POLICIES),
            ];
            let Some((site, _directory)) = site("pv", 2, &files) else { return };
            let messages = webhook(&site.fleet.hub);
            let random = &mut StdRng::seed_from_u64(SEED);
            let stopped = |floods, kinds, ports| Scenario {
                floods,
                target: SERVER,
                kinds,
                ports,
                service: None,
                state: AttackState::Stopped,
            };

            let at_closed_port = Scenario {
                target: VIP,
                service: Some("XdpLoadBalancer shop/web"),
                ..stopped(&[Flood::RandomUdp], "udp-flood", Some("UDP 9000"))
            };
            for scenario in [
                stopped(&[Flood::Syn], "syn-flood", Some("TCP 80")),
                stopped(&[Flood::Syn, Flood::Ntp], "ntp-amplification,syn-flood", Some("TCP 80")),
                stopped(&[Flood::RandomSubdomains], "dns-query-flood", Some("UDP 53")),
                stopped(&[Flood::Gre], "ip-protocol-47-flood", None),
                at_closed_port,
            ] {
                run(&site, &messages, &scenario, random);
            }

            cli(&site, "mitigations pause").unwrap();
            let passing =
                Scenario { state: AttackState::Passing, ..stopped(&[Flood::Ntp], "ntp-amplification", None) };
            run(&site, &messages, &passing, random);
        }
    }
}
