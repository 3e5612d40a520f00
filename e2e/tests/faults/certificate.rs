//! Tests a node whose certificate has expired or is lost.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{CertificateParams, KeyPair};
use sluice_agent::store::{IDENTITY, Identity, Store};
use sluice_e2e::harness::fleet::Fleet;
use sluice_pki::{CertificateAuthority, NodeName};
use sluice_testkit::process::{eventually, program, run};

use super::{PATIENCE, enforcing, finish, flow, probes};

/// The certificate's remaining validity when the agent starts.
const VALIDITY: Duration = Duration::from_secs(5);

#[test]
fn a_node_with_an_expired_certificate_keeps_enforcing_and_rejoins_with_a_token() {
    let (mut fleet, directory, first, probes, traffic) = enforcing("slfc");
    fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
    fleet.operator.as_mut().unwrap().kill().unwrap();
    let end = certify(&fleet, VALIDITY);
    fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();
    fleet.start_agent(0).unwrap();
    std::thread::sleep(end.duration_since(SystemTime::now()).unwrap_or_default());
    flow(&traffic);
    probes.assert_newest(0);

    // The old join token is spent, so the agent must log how to get a new one.
    fleet.start_operator().unwrap();
    let said = || {
        let log = fleet.edges[0].agent.as_ref().unwrap().log();
        Ok(log.contains("kubectl sluice join").then_some(()))
    };
    eventually(PATIENCE, said).unwrap_or_else(|_| panic!("{}", fleet.log_tails()));
    flow(&traffic);
    probes.assert_newest(0);
    let operator = program("sluice-operator").unwrap().display().to_string();
    let data = fleet.data().display().to_string();
    let token = run(&operator, &["token", "edge-1", "--data", &data]).unwrap();
    std::fs::write(directory.path().join("edge-1.token"), token).unwrap();
    fleet.wait_ready("edge", 1, &first, PATIENCE * 2).unwrap();
    probes.assert_newest(1);
    flow(&traffic);
    finish(traffic);
}

mod slow {
    use sluice_e2e::harness::cluster::output;
    use sluice_testkit::process::Process;

    use super::*;

    /// The agent's backoff grows to 30 s.
    const RETRY_PATIENCE: Duration = Duration::from_secs(60);

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Token {
        Used,
        Missing,
    }

    fn wait_for_status(fleet: &Fleet, words: &str) -> String {
        let mut status = String::new();
        let shown = eventually(RETRY_PATIENCE, || {
            status = String::from_utf8(fleet.cli()?.arg("status").output()?.stdout)?;
            Ok(status.find(words))
        });
        assert!(shown.is_ok(), "no {words:?} in\n{status}\n{}", fleet.log_tails());
        status
    }

    #[test]
    fn the_status_names_the_fix_for_a_refused_agent() {
        let (mut fleet, directory) = crate::faults::fleet("slfj", 1);
        probes::write_objects(&fleet);
        fleet.write_policy("edge.yaml", &probes::policy(0)).unwrap();
        fleet.start().unwrap();
        let token_file = directory.path().join("edge-1.token");

        for token in [Token::Used, Token::Missing] {
            println!("{token:?}");
            fleet.wait_ready("edge", 1, "", RETRY_PATIENCE).unwrap();
            fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
            let silent = wait_for_status(&fleet, "its agent is not responding");
            assert!(!silent.contains("keeps enforcing") && !silent.contains("sluice join"), "{silent}");

            certify(&fleet, Duration::ZERO);
            let command = fleet.agent_command(0, &[]).unwrap();
            if token == Token::Missing {
                std::fs::remove_file(&token_file).unwrap();
            }
            // The certificate is valid until the end of its second.
            std::thread::sleep(Duration::from_secs(1));
            fleet.edges[0].agent = Some(Process::start("edge-1", directory.path(), command).unwrap());
            wait_for_status(&fleet, "run `kubectl sluice join edge-1`");

            let new_token = output(fleet.cli().unwrap().args(["join", "edge-1"])).unwrap();
            std::fs::write(&token_file, new_token).unwrap();
        }
        fleet.wait_ready("edge", 1, "", RETRY_PATIENCE).unwrap();
    }
}

/// Replaces the agent's certificate with a new one from the operator's CA, and returns its expiry time.
fn certify(fleet: &Fleet, valid: Duration) -> SystemTime {
    let read = |file: &str| std::fs::read_to_string(fleet.data().join("pki").join(file)).unwrap();
    let authority = CertificateAuthority::from_pem(&read("ca.crt"), &read("ca.key")).unwrap();
    let key = KeyPair::generate().unwrap();
    let request = CertificateParams::new(["edge-1".to_owned()]).unwrap().serialize_request(&key).unwrap();
    let name = NodeName::parse("edge-1").unwrap();
    let signed = authority.sign_node(request.der(), &name, 0, SystemTime::now(), valid).unwrap();
    let pem = |der: Vec<u8>| pem::encode(&pem::Pem::new("CERTIFICATE", der));
    let store = Store::open(&fleet.state(0)).unwrap();
    let identity = Identity {
        certificate: signed.chain.into_iter().map(pem).collect(),
        private_key: key.serialize_pem(),
        authorities: String::new(),
        not_after: signed.not_after.duration_since(UNIX_EPOCH).unwrap().as_secs().try_into().unwrap(),
    };
    store.put(IDENTITY, &identity).unwrap();
    signed.not_after
}
