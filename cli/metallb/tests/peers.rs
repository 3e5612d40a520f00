//! Sessions, route attributes and passwords.

use serde_json::json;
use sluice_metallb::convert;

use crate::{SAMPLE, assert_note, import, object, peer, pool, read, try_import};

#[test]
fn sample_peer_is_converted() {
    let expected = json!({
        "address": "198.51.100.1", "port": 1179, "asn": 64512, "localAsn": 64512,
        "bfd": {"interval": "100ms", "multiplier": 5},
        "communities": ["64512:10", "64512:1:2", "no-export"],
        "gracefulRestart": {"enabled": false},
        "holdTime": "75s",
        "localPreference": 150,
        "nodeSelector": {"matchLabels": {"rack": "a"}},
        "passwordSecret": {"key": "tor"},
    });
    assert_eq!(try_import(SAMPLE).unwrap().objects[2]["spec"], expected);
}

#[test]
fn settings_get_a_note_only_if_they_change() {
    for (setting, key, value, notes) in [
        ("holdTime: 0s, passwordSecret: {}", "holdTime", json!("90s"), 0),
        ("holdTime: 1.5h", "holdTime", json!("3600s"), 1),
        ("keepaliveTime: 1s", "holdTime", json!("3s"), 0),
        ("keepaliveTime: 2500ms", "holdTime", json!("7s"), 0),
        ("keepaliveTime: 500ms", "holdTime", json!("3s"), 2),
        ("keepaliveTime: 0s", "holdTime", json!("90s"), 0),
        ("holdTime: 30s, keepaliveTime: 10s", "holdTime", json!("30s"), 0),
        ("holdTime: 30s, keepaliveTime: 1s", "holdTime", json!("30s"), 1),
        ("ebgpMultiHop: true", "multihop", json!(true), 0),
        ("disableMP: true", "cidrs", json!(["0.0.0.0/0"]), 0),
        ("enableGracefulRestart: true", "gracefulRestart", json!({"enabled": true}), 0),
        ("sourceAddress: 192.0.2.9, routerID: 192.0.2.9", "sourceAddress", json!("192.0.2.9"), 1),
        ("nodeSelectors: [{matchLabels: {a: b}}, {}]", "nodeSelector", json!(null), 0),
        (
            "nodeSelectors: [{matchLabels: {a: b}}, {matchLabels: {c: d}}]",
            "nodeSelector",
            json!({"matchLabels": {"a": "b"}}),
            1,
        ),
    ] {
        let import = import(&[peer("a", setting)]);
        assert_eq!((&import.objects[0]["spec"][key], import.notes.len()), (&value, notes), "{setting}");
    }
}

#[test]
fn bfd_interval_is_raised_to_the_minimum() {
    let import = import(&[SAMPLE.replace("Interval: 100", "Interval: 10")]);
    assert_eq!(import.objects[2]["spec"]["bfd"]["interval"], "50ms");
    assert_note(&import, "uses 50ms");
}

#[test]
fn unsupported_sessions_are_left_out() {
    for (old, new) in [
        ("peerPort: 1179", "vrf: red"),
        ("peerAddress: 198.51.100.1", "interface: eth1"),
        ("198.51.100.1", "fe80::1"),
        ("peerASN: 64512", "dynamicASN: external"),
    ] {
        let import = import(&[SAMPLE.replace(old, new)]);
        assert_eq!(
            (import.objects.len(), &import.objects[1]["spec"]["bgp"]),
            (2, &json!({"enabled": false}))
        );
        assert_note(&import, "the peer was not imported");
    }
}

#[test]
fn a_router_with_an_ipv4_link_local_address_is_kept() {
    let import = import(&[SAMPLE.replace("198.51.100.1", "169.254.42.1")]);
    assert_eq!(import.objects[2]["spec"]["address"], "169.254.42.1");
}

#[test]
fn only_attributes_of_all_pools_are_kept() {
    let all = object("BGPAdvertisement", "all", "communities: ['1:1']");
    let only_p2 =
        object("BGPAdvertisement", "one", "communities: ['1:2'], localPref: 7, ipAddressPools: [p2]");
    let import = import(&[pool(1, ""), pool(2, ""), peer("a", ""), all, only_p2]);
    assert_eq!(import.objects[2]["spec"]["communities"], json!(["1:1"]));
    assert_note(&import, "1:2 was left out because only some of the peer's pools have it (p2)");
    assert_note(&import, "localPref was left out because it differs");
}

#[test]
fn ebgp_has_no_local_preference() {
    let import = import(&[SAMPLE.replace("myASN: 64512", "myASN: 64513")]);
    assert!(import.objects[2]["spec"]["localPreference"].is_null());
    assert_note(&import, "only within one AS");
}

#[test]
fn one_quoted_command_copies_all_passwords() {
    let input = read(&(peer("a", "password: x") + &peer("b", "passwordSecret: {name: md5}"))).unwrap();
    assert_eq!(
        convert(input, "it's").unwrap().notes[0].command.as_deref().unwrap(),
        "kubectl -n 'it'\\''s' create secret generic sluice-bgp \
         --from-file=a=<(kubectl -n metallb-system get bgppeers.metallb.io a -o jsonpath='{.spec.password}') \
         --from-file=b=<(kubectl -n metallb-system get secret md5 -o jsonpath='{.data.password}' | base64 -d)"
    );
}
