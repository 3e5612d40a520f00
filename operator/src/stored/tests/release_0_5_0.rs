//! Tests the records and plan sections that release 0.5.0 added.

use serde_json::json;
use sluice_address_set::{Manifest, Timetable};
use sluice_crds::Kind;
use sluice_feed::CachedFeed;
use sluice_flood::mitigation::MitigationPhase;
use sluice_index::ObjectKey;
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{
    Advertising, BgpOptions, Capacity, FlowLimit, NodePlan, Rejection, Standby, StandbyDefence,
};
use sluice_raft::Blob;

use super::{
    archived_store, as_json, assert_contains, released_store, whole_index, whole_mitigations, whole_plan,
};
use crate::planner::AllDrains;
use crate::protection::pause::Pause;
use crate::protection::usual_rates::KeptRates;
use crate::reconciler::feeds;

/// The capacity that the protection `ddos` states.
const STATED_LIMIT: FlowLimit = FlowLimit { per_second: 100, per_source: Some(10) };

fn advertising<'a>(plan: &'a NodePlan, balancer: &str) -> &'a Advertising {
    &plan.balancers.parts.iter().find(|part| part.policy.name.contains(balancer)).unwrap().advertising
}

#[tokio::test]
async fn the_index_and_usual_rates_open_whole() {
    let store = released_store("0.5.0").await;
    let index = whole_index(&store);
    let parts = index.entries.keys().filter(|key| key.name.starts_with("sluice-blocked-"));
    assert_eq!((index.entries.len(), parts.count()), (50, 24));
    assert!(index.fleet.restrict_failsafe_ports);
    assert_eq!(index.fleet.deletion_guard.confirmed, ["XdpFilter/old"]);
    assert_eq!(sluice_plan::encode(&AllDrains::of(&store)), store.blobs[AllDrains::KEY]);
    assert!(!Pause::read(&store).is_on());

    let uid = &index.entries[&ObjectKey::new(Kind::XdpProtection, "", "ddos")].uid;
    let rates = json!(KeptRates::read(&store, 0).of(uid));
    assert_contains(&rates, &as_json(&store.blobs["usual-rates"])[uid], "usual-rates");
}

#[tokio::test]
async fn the_sets_feeds_and_timetable_open_whole() {
    let store = released_store("0.5.0").await;
    let sets = feeds::contents(&store);
    let rows = |set: &str| [16, 17, 18, 19].map(|row: u8| sets[set].contains([100, 64, row, 1].into()));
    assert_eq!(rows("geo"), [true, true, false, false]);
    assert_eq!(rows("geo-feed"), [false, false, true, false]);
    let cached = |key: String| serde_json::from_slice(&store.blobs[&format!("feed/{key}")]).unwrap();
    let feeds: Vec<CachedFeed> = feeds::stored_feeds(&store).into_keys().map(cached).collect();
    assert!(feeds.len() == 3 && feeds.iter().any(|feed| feed.absent == ["SE"]), "{feeds:?}");

    assert!((64..128).all(|host: u8| sets["sluice-blocked"].contains([192, 0, 2, host].into())));
    let manifest = Manifest::decode(&store.sets["sluice-blocked#timetable"].bytes).unwrap();
    let timetable = Timetable::from_shards(&manifest.shards, |hash| store.shard(hash)).unwrap();
    assert_eq!(timetable.shards().0.shards, manifest.shards);
    for (address, is_timed) in [("2001:db8:7::1", true), ("192.0.2.8", true), ("192.0.2.7", false)] {
        let address = address.parse().unwrap();
        assert!(sets["sluice-blocked"].contains(address), "{address}");
        assert_eq!(timetable.expired(i64::MAX).contains(address), is_timed, "{address}");
    }
}

#[tokio::test]
async fn the_mitigations_open_whole() {
    let mitigations = whole_mitigations(&released_store("0.5.0").await);
    let limit_at = |target: &str| {
        mitigations
            .iter()
            .find(|record| record.target.addr().to_string() == target && record.is_limit())
            .unwrap()
    };
    let [doubt, approved, stated] = ["198.19.9.1", "198.19.10.1", "198.19.11.1"].map(limit_at);
    assert_eq!((doubt.phase, doubt.is_doubtful), (MitigationPhase::Doubtful, true));
    assert_eq!((approved.phase, approved.is_approved), (MitigationPhase::Enforced, true));
    assert_eq!(
        (stated.phase, stated.kind.limit().map(|limit| limit.rate)),
        (MitigationPhase::Enforced, Some(STATED_LIMIT))
    );
    assert_eq!(stated.kind.armed_by().len(), 2);

    let of = |vector: &str| mitigations.iter().find(|one| one.vector() == vector).unwrap();
    assert_eq!(of("ssdp-amplification").phase, MitigationPhase::Rejected);
    assert_eq!([of("flowspec").phase, of("blackhole").phase], [MitigationPhase::Announced; 2]);
    assert_eq!(of("dns-random-subdomains").patterns[0].passed_names().count(), 1);
    let sources = &of("ntp-amplification").sources;
    assert_eq!(sources.countries[0].origin.country.as_deref(), Some("AQ"));
    assert_eq!(sources.systems[0].origin.asn, Some(64504));
}

#[tokio::test]
async fn the_standby_section_opens_whole() {
    let store = released_store("0.5.0").await;
    let net = |text: &str| text.parse().unwrap();
    let capacity = |target, ports, limit| Capacity {
        target: net(target),
        protocol: UDP,
        ports,
        limit,
        shares: Vec::new(),
    };
    let of_balancer = Capacity {
        shares: vec![([10, 80, 2, 2].into(), 100)],
        ..capacity("203.0.113.128/32", 6000..=6009, FlowLimit { per_second: 300, per_source: Some(20) })
    };
    let approved =
        whole_mitigations(&store).into_iter().find(|one| one.is_doubtful && one.is_approved).unwrap();
    let expected = Standby {
        connection_limits: Vec::new(),
        guard: Default::default(),
        limits: Default::default(),
        protection: approved.protection_uid,
        defences: vec![
            StandbyDefence::SynChallenge,
            StandbyDefence::OutOfStateTcp,
            StandbyDefence::UnrequestedUdp,
            StandbyDefence::NoReceiver,
            StandbyDefence::EchoLimit,
            StandbyDefence::Capacity,
        ],
        targets: ["198.19.0.0/16", "198.51.100.0/24", "203.0.113.0/24"].map(net).into(),
        packets_per_second: 600,
        bits_per_second: 500_000_000,
        hold_down_ms: 300_000,
        never_drop: ["192.0.2.0/24", "2001:db8:2::/48"].map(net).into(),
        exempt_sets: vec!["partners".to_owned(), sluice_policy::CLUSTER.to_owned()],
        rejections: vec![Rejection {
            target: net("198.19.8.1/32"),
            protocol: Some(UDP),
            destination_port: None,
        }],
        samples_per_second: 4000,
        capacities: vec![capacity("198.19.11.0/24", 7011..=7011, STATED_LIMIT), of_balancer],
        needs_approval: false,
        approved: vec![capacity("198.19.10.1/32", 7010..=7010, approved.kind.limit().unwrap().rate)],
    };
    let (review, ddos): (Vec<_>, Vec<_>) =
        whole_plan(&store, "edge-1").standby.into_iter().partition(|one| one.needs_approval);
    assert_eq!((review.len(), ddos), (1, vec![expected]));
}

#[tokio::test]
async fn the_advertising_and_bgp_options_sections_open_whole() {
    let plan = whole_plan(&released_store("0.5.0").await, "edge-1");
    let layer2 = vec![([203, 0, 113, 128].into(), true)];
    assert_eq!(*advertising(&plan, "limited"), Advertising { layer2, withdrawn: Vec::new() });
    let options = BgpOptions {
        source: Some("10.80.0.0/16".parse().unwrap()),
        flow_communities: Some((vec![64514 * 65536 + 200], vec![[64514, 2, 200]])),
    };
    assert_eq!(plan.bgp_peers.iter().find(|peer| peer.name == "transit").unwrap().options, options);
}

#[tokio::test]
async fn the_cluster_store_opens_whole() {
    let store = archived_store("0.5.0/cluster-stores.tar.xz").await;
    let index = whole_index(&store);
    assert_eq!((index.mass_deletion(), index.held_deletions.len()), (Some(14), 14));
    assert!(Pause::read(&store).is_on());
    assert!(whole_mitigations(&store).iter().any(|one| one.annotation == Some(false)));

    let (plan, vip) = (whole_plan(&store, "edge-1"), [203, 0, 113, 128].into());
    assert_eq!(
        *advertising(&plan, "withdrawn"),
        Advertising { layer2: vec![(vip, false)], withdrawn: vec![vip] }
    );
    assert!(plan.standby[0].defences.is_empty(), "the pause allows no defence");
    let Capacity { protocol, ports, limit, .. } = plan.standby[0].capacities[0].clone();
    assert_eq!((protocol, ports, limit), (TCP, 80..=80, FlowLimit { per_second: 200, per_source: Some(20) }));
}
