//! File formats, errors and unknown fields.

use serde_json::{Value, json};

use crate::{PASSWORD, SAMPLE, assert_note, import, object, peer, pool, try_import};

#[test]
fn all_file_formats_give_the_same_result() {
    let mut items: Vec<Value> = serde_saphyr::from_str_multiple(SAMPLE).unwrap();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let service = items.pop().unwrap();
    let untyped = json!({"metadata": service["metadata"], "spec": service["spec"]});
    items.insert(0, json!({"apiVersion": "v1", "kind": "ServiceList", "items": [untyped]}));
    for text in [
        list.to_string(),
        serde_saphyr::to_string(&list).unwrap(),
        json!(items).to_string(),
        SAMPLE.replace('\n', "\r\n"),
        format!("{SAMPLE}---\n---\napiVersion: projectcalico.org/v3\nkind: BGPPeer\n---\nkind: Secret\n"),
    ] {
        assert_eq!(try_import(&text).unwrap(), try_import(SAMPLE).unwrap(), "{text}");
    }
}

#[test]
fn errors_name_the_place_the_value_and_the_fix() {
    for (old, new, message) in [
        (
            "0/28",
            "0/33",
            "a.yaml:10: IPAddressPool/public: spec.addresses[0]: found \"203.0.113.0/33\": write a prefix",
        ),
        ("2.50", "2.5", "an ascending range"),
        ("203.0.113.77", "192.0.2.50", "192.0.2.50 overlaps 192.0.2.40-192.0.2.50 of IPAddressPool/lan"),
        ("myASN", "myAsn", "spec.myASN: found nothing: write an AS number"),
        ("1m15s", "75", "spec.holdTime: found 75: write a duration"),
        ("[eth1]", "eth1", "write a list"),
        ("NotIn", "Exists", "none for other operators"),
        ("[inside,", "[outside,", "add the Community"),
        ("bfdProfile: fast", "bfdProfile: slow", "a BFDProfile in the input"),
        ("name: public", "name: lan", "another object in a.yaml:1 has this name"),
        ("name: tor", "name: a b", "BGPPeer: metadata.name: found \"a b\""),
        ("metallb.io/v1beta2", "v1beta2", "write the group"),
        ("---\n", "", "a.yaml:9:1: apiVersion is given twice"),
        ("kind: BGPPeer", "", "kind: found nothing"),
        ("  addresses:\n", "\taddresses:\n", "a tab is used for indentation"),
        (SAMPLE, "", "found no IPAddressPool"),
    ] {
        let error = try_import(&SAMPLE.replace(old, new)).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn legacy_configuration_is_reported() {
    let map = "kind: ConfigMap\nmetadata: {name: config}\ndata: {config: 'address-pools: []'}\n";
    for (legacy, fix) in [
        (map.to_owned(), "quay.io/metallb/configmaptocrs"),
        (object("AddressPool", "old", "protocol: layer2"), "rewrite it as an IPAddressPool"),
    ] {
        let error = try_import(&legacy).unwrap_err().to_string();
        let import = import(&[legacy, pool(1, "")]);
        for words in ["MetalLB 0.12", fix] {
            assert!(error.contains(words), "{error}");
            assert_note(&import, words);
        }
    }
}

#[test]
fn unknown_fields_kinds_and_namespaces_get_notes() {
    for (old, new, note) in [
        ("autoAssign", "autoassign", "spec.autoassign: the field is unknown"),
        ("matchLabels: {public", "labels: {public", "namespaceSelectors[0].labels: the field is unknown"),
        ("spec: {receive", "specs: {receive", "BFDProfile/fast: specs: the field is unknown"),
        ("autoAssign", r#""a\e\n\u202e""#, r"spec.a\u{1b}\n\u{202e}: "),
        ("L2Adv", "L3Adv", "this kind is not imported"),
        ("tor, namespace: metallb-system", "tor, namespace: web", "unless MetalLB runs in web"),
    ] {
        assert_note(&import(&[SAMPLE.replace(old, new)]), note);
    }
}

#[test]
fn mistyped_passwords_are_not_shown() {
    for form in [
        "password:%",
        "password %",
        "pasword: %",
        "password: *%",
        "password: \"%",
        "password: [%]",
        "password: {%}",
        "password: !!int %",
        "passwordSecret: %",
        "holdTime: 9s password %",
    ] {
        let result = format!("{:?}", try_import(&peer("a", &form.replace('%', PASSWORD))));
        assert!(!result.contains(PASSWORD), "{result}");
    }
}

#[test]
fn a_password_that_resembles_a_huge_number_is_not_shown() {
    let result = format!("{:?}", try_import(&peer("a", "password: 123e4567")));
    assert!(!result.contains("123e4567"), "{result}");
}
