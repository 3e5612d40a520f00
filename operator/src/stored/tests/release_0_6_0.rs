//! Tests the records and plan sections that release 0.6.0 added.

use serde_json::json;
use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_plan::{AdminNetwork, Approval, GuardSettings, NEVER_BANNED, StandbyDefence};
use sluice_raft::{Blob, Turns};

use super::{
    archived_store, as_json, assert_contains, released_store, whole_index, whole_mitigations, whole_plan,
};
use crate::planner::AllDrains;
use crate::protection::pause::Pause;
use crate::protection::usual_rates::KeptRates;
use crate::reconciler::feeds;

#[tokio::test]
async fn the_index_and_usual_rates_open_whole() {
    let store = released_store("0.6.0").await;
    let index = whole_index(&store);
    assert_eq!((index.entries.len(), index.fleet.feed_credentials.len()), (56, 3));
    assert_eq!(Vec::from_iter(index.unloaded_sets.clone()), ["unloaded"]);
    assert_eq!(sluice_plan::encode(&AllDrains::of(&store)), store.blobs[AllDrains::KEY]);

    let uid = &index.entries[&ObjectKey::new(Kind::XdpProtection, "", "ddos")].uid;
    let rates = json!(KeptRates::read(&store, 0).of(uid));
    assert_contains(&rates, &as_json(&store.blobs["usual-rates"])[uid], "usual-rates");
}

#[tokio::test]
async fn the_host_names_open_whole() {
    let store = released_store("0.6.0").await;
    let (index, sets) = (whole_index(&store), feeds::contents(&store));
    assert!(index.fleet.admin_networks.contains(&AdminNetwork::Host("home.example".to_owned())));
    let (home, missing) = (&index.hosts["home.example"], &index.hosts["missing.example"]);
    assert!(home.addresses.len() == 2 && home.resolved_at.is_some(), "{home:?}");
    assert!(missing.addresses.is_empty() && missing.error.is_some(), "{missing:?}");
    for set in ["home", NEVER_BANNED] {
        assert!(home.addresses.iter().all(|address| sets[set].contains(*address)), "{set}");
    }
}

#[tokio::test]
async fn the_turns_open_whole() {
    let store = released_store("0.6.0").await;
    let turns = store.blob::<Turns>().unwrap();
    assert_eq!(Vec::from_iter(turns.0.keys().cloned()), ["edge-1"]);
    assert_eq!(sluice_plan::encode(&*turns), store.blobs[Turns::KEY]);
}

#[tokio::test]
async fn the_attacks_and_node_pauses_open_whole() {
    let mitigations = whole_mitigations(&released_store("0.6.0").await);
    let of = |vector: &str| mitigations.iter().find(|one| one.vector() == vector).unwrap();
    let attack = of("ntp-amplification").attack.as_ref().unwrap();
    assert_eq!(attack.target.to_string(), "203.0.113.20/32");
    assert!(attack.began < attack.last_seen && attack.peak.packets_per_second > 600.0, "{attack:?}");
    for route in ["flowspec", "blackhole"] {
        assert_eq!(of(route).attack.as_ref().unwrap().id, attack.id, "{route}");
    }
    let pause = of("ntp-amplification").node_pause.as_ref().unwrap();
    assert!(pause.message.contains("edge-2") && !pause.is_total, "{pause:?}");
}

#[tokio::test]
async fn the_guard_and_bans_sections_open_whole() {
    let store = released_store("0.6.0").await;
    let (index, plan) = (whole_index(&store), whole_plan(&store, "edge-1"));
    let uid = &index.entries[&ObjectKey::new(Kind::XdpProtection, "", "manual")].uid;
    let expected = GuardSettings {
        disabled: vec![StandbyDefence::HeavySources, StandbyDefence::DnsTruncation],
        lowered: Vec::new(),
        approvals: vec![Approval {
            target: "198.18.64.1/32".parse().unwrap(),
            defence: StandbyDefence::SynChallenge,
            vector: "syn-challenge".to_owned(),
            destination_port: Some(8080),
        }],
    };
    assert_eq!(plan.standby.iter().find(|one| one.protection == *uid).unwrap().guard, expected);
    assert_eq!(plan.filters.tables.bans, [(0, 3600), (1, 90)]);
}

#[tokio::test]
async fn the_cluster_store_opens_whole() {
    let store = archived_store("0.6.0/cluster-stores.tar.xz").await;
    let index = whole_index(&store);
    assert_eq!((index.mass_deletion(), index.held_deletions.len()), (Some(14), 14));
    assert!(Pause::read(&store).is_on());
    assert!(whole_mitigations(&store).iter().any(|one| one.vector() == "syn-challenge"));
    let expected = GuardSettings {
        disabled: vec![StandbyDefence::NoReceiver, StandbyDefence::EchoLimit],
        lowered: vec![("198.19.5.1/32".parse().unwrap(), 6)],
        approvals: Vec::new(),
    };
    assert_eq!(whole_plan(&store, "edge-1").standby[0].guard, expected);
}
