//! Tests checkpoints that are damaged, incomplete, missing or too large.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use sluice_raft::{Command, Options, Raft};

use super::site::Site;
use super::{add_feed, port_filter};

const LIST: &str = "get secrets --selector=sluice.dev/checkpoint -o=name";

fn add_17_mebibytes(site: &mut Site, seed: u64) {
    site.kill();
    let mut bytes = vec![0; 17 << 20];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    site.runtime.block_on(async {
        let raft = Raft::open(&site.data().join("raft"), Options::new(drop)).await.unwrap();
        let command = Command::PutBlob { key: format!("noise-{seed}"), bytes: bytes.into() };
        raft.lead().await.unwrap().propose(command).await.unwrap();
        raft.shutdown().await;
    });
    site.restart_container();
}

mod slow {
    use super::*;

    #[test]
    fn a_damaged_checkpoint_is_reported_and_the_nodes_keep_their_rules() {
        let mut site = Site::start("slcd", 1);
        add_feed(&site);
        site.kubectl("delete secrets --selector=sluice.dev/checkpoint");
        site.wait("a running operator writes it again", || site.kubectl(LIST).lines().count() == 2);

        // An interrupted write leaves a part that the head does not name.
        site.kubectl("create secret generic sluice-checkpoint-unfinished --from-literal=base=half");
        site.kubectl("label secret sluice-checkpoint-unfinished sluice.dev/checkpoint=true");
        site.replace();
        assert_eq!(site.kubectl(LIST).lines().count(), 2);

        // The feed does not answer again, so an operator without the checkpoint lacks its addresses.
        site.kill();
        let before = site.nodes[0].now();
        let saved = site.kubectl("get secrets --selector=sluice.dev/checkpoint -o=yaml");
        let secrets = site.kubectl(LIST);
        let [head, part] = Vec::from_iter(secrets.lines())[..] else { panic!("{secrets}") };
        for (damage, message) in [
            (format!(r#"patch {head} --patch={{"stringData":{{"hash":"x"}}}}"#), "do not match their hash"),
            (format!(r#"patch {head} --patch={{"stringData":{{"delta":"x"}}}}"#), "it is damaged"),
            (format!(r#"patch {part} --patch={{"stringData":{{"base":"x"}}}}"#), "a part is damaged"),
            (format!(r#"patch {head} --patch={{"stringData":{{"format":"2"}}}}"#), "but this release reads"),
            (format!("delete {part}"), "is missing"),
        ] {
            site.kubectl("delete secrets --selector=sluice.dev/checkpoint");
            site.server.create(&saved);
            site.kubectl(&damage);
            site.start_successor();
            site.wait_for_status("would lose XdpFilter/feed");
            assert!(site.operator.log().contains(message), "{}", site.operator.log());
            site.kill();
        }

        // No number of new pods may overtake the nodes, because the policies could be lost too.
        site.apply("XdpFilter", "new", &port_filter(1));
        for is_last in [false, false, false, true] {
            site.start_successor();
            site.wait_for_status("EpochAhead");
            if !is_last {
                site.kill();
            }
        }
        assert_eq!(site.nodes[0].now().epoch, before.epoch);
        site.sluice("recover --yes").unwrap();
        site.wait("the node follows again", || site.generations("new") == [1]);
    }

    #[test]
    fn a_new_pod_works_while_secrets_are_unwritable() {
        let mut site = Site::start("slcu", 1);
        site.server.reject_writes(&["secrets"], "false");
        site.apply("XdpFilter", "unsaved", &port_filter(1));
        site.wait("the old pod still works", || site.generations("unsaved") == [1]);
        for port in [2, 3] {
            site.replace();
            site.apply("XdpFilter", "unsaved", &port_filter(port));
            site.wait("the new pod applies an edit", || site.generations("unsaved") == [port]);
            site.wait_for_status("NotSaved");
        }
        let history = site.nodes[0].history.lock().unwrap();
        let generations = Vec::from_iter(history.iter().map(|plan| plan.filters.get("unsaved").copied()));
        assert!(generations.is_sorted(), "{generations:?}");
    }

    #[test]
    fn the_status_advises_a_volume_while_a_large_checkpoint_still_works() {
        let mut site = Site::start("slcl", 1);
        add_17_mebibytes(&mut site, 1);
        site.wait_for_status("NearLimit");
        site.replace();
        site.wait_for_status("set the Helm value operator.persistence.enabled=true");
        add_17_mebibytes(&mut site, 2);
        site.wait_for_status("TooLarge");
        assert_eq!(site.kubectl(LIST), "", "an outdated checkpoint would undo changes");
        site.apply("XdpFilter", "new", &port_filter(1));
        site.wait("edits still work", || site.generations("new") == [1]);
    }
}
