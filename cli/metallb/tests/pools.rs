//! Pools and their advertisements.

use serde_json::json;

use crate::{SAMPLE, assert_note, import, object, peer, pool, try_import};

#[test]
fn sample_pools_are_converted() {
    let import = try_import(SAMPLE).unwrap();
    let lan = json!({
        "addresses": ["192.0.2.40-192.0.2.50", "2001:db8::/120"],
        "avoidBuggyIPs": true,
        "bgp": {"enabled": false},
        "interfaces": {"names": ["eth1"]},
        "layer2": {"enabled": true},
        "withoutEndpoints": "Withdraw",
        "nodeSelector": {"matchExpressions": [
            {"key": "node.kubernetes.io/exclude-from-external-load-balancers", "operator": "DoesNotExist"},
            {"key": "rack", "operator": "In", "values": ["a", "b"]},
        ]},
    });
    let public = json!({
        "addresses": ["203.0.113.0-203.0.113.15", "203.0.113.77"],
        "autoAssign": false,
        "bgp": {"enabled": true, "peers": ["tor"]},
        "layer2": {"enabled": false},
        "withoutEndpoints": "Withdraw",
        "priority": 1,
        "namespaces": ["shop"],
        "namespaceSelectors": [{"matchLabels": {"public": "yes"}}],
        "serviceSelectors": [{"matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["test"]}]}],
    });
    assert_eq!([&import.objects[0]["spec"], &import.objects[1]["spec"]], [&lan, &public]);
    let fields: Vec<_> = import.notes.iter().map(|note| &note.field).collect();
    assert_eq!(fields, ["interfaces", "spec.ports[0].protocol", "ignoreExcludeLB", "data"]);
}

#[test]
fn priorities_keep_their_order() {
    let import =
        import(&[0, 1, 5].map(|number| pool(number, &format!("serviceAllocation: {{priority: {number}}}"))));
    let priorities: Vec<_> = import.objects.iter().map(|pool| pool["spec"]["priority"].as_u64()).collect();
    assert_eq!(priorities, [None, Some(2), Some(1)]);
}

#[test]
fn dangling_references_select_nothing() {
    for spec in ["peers: [gone]", "ipAddressPools: [gone]"] {
        let import = import(&[pool(1, ""), peer("a", ""), object("BGPAdvertisement", "a", spec)]);
        assert_eq!(import.objects[0]["spec"]["bgp"], json!({"enabled": false}));
        assert_note(&import, "\"gone\"");
    }
}

#[test]
fn wider_announcements_get_notes() {
    let import = import(&[
        pool(1, ""),
        object("IPAddressPool", "six", "addresses: ['2001:db8::/64']"),
        peer("a", ""),
        object(
            "L2Advertisement",
            "a",
            "ipAddressPools: [p1], interfaces: [eth1], nodeSelectors: [{matchLabels: {a: b}}]",
        ),
        object("BGPAdvertisement", "a", "aggregationLength: 24, serviceSelectors: [{matchLabels: {a: b}}]"),
    ]);
    for words in ["different nodes", "also receives", "host routes", "every Service", "both IP families"] {
        assert_note(&import, words);
    }
}

#[test]
fn layer2_follows_the_advertisements() {
    let (lan, bgp) = (|spec| object("L2Advertisement", "a", spec), || object("BGPAdvertisement", "a", ""));
    for (advertisements, expected) in [
        (String::new(), Some(false)),
        (bgp(), Some(false)),
        (lan(""), Some(true)),
        (lan("interfaces: [eth1]") + &bgp(), Some(true)),
        (lan("") + &bgp(), None),
    ] {
        let import = import(&[pool(1, ""), peer("a", ""), advertisements.clone()]);
        assert_eq!(import.objects[0]["spec"]["layer2"]["enabled"].as_bool(), expected, "{advertisements}");
        assert_eq!(import.notes.iter().any(|note| note.field == "layer2"), expected.is_none());
    }
}

#[test]
fn a_pool_names_at_most_sixteen_peers() {
    let names: Vec<_> = (0..18).map(|number| format!("r{number}")).collect();
    let peers: String = names.iter().map(|name| peer(name, "")).collect();
    for (count, kept, note) in [(17, Some(16), "first 16 of 17"), (18, None, "every XdpBgpPeer")] {
        let advertisement = object("BGPAdvertisement", "a", &format!("peers: {:?}", &names[..count]));
        let import = import(&[pool(1, ""), peers.clone(), advertisement]);
        assert_eq!(import.objects[0]["spec"]["bgp"]["peers"].as_array().map(Vec::len), kept);
        assert_note(&import, note);
    }
}

#[test]
fn long_names_stay_distinct_and_references_follow() {
    let [first, second] = [64, 65].map(|length| peer(&"a".repeat(length), ""));
    let import = import(&[pool(1, ""), first, second, object("BGPAdvertisement", "a", "")]);
    let names = [1, 2].map(|index| import.objects[index]["metadata"]["name"].as_str().unwrap());
    assert!(names[0] != names[1] && names[0].len() == 63);
    assert_eq!(import.objects[0]["spec"]["bgp"]["peers"], json!(names));
    assert_note(&import, names[0]);
}
