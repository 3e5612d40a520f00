//! Tests that an index is read whole or not at all.

use serde_json::{Value, json};

use super::{INDEX, as_json, index, released_store};

#[tokio::test]
async fn an_index_with_anything_unknown_is_unreadable() {
    let stored = as_json(&released_store("0.2.0").await.blobs[INDEX]);
    let error_after = |change: fn(&mut Value)| {
        let mut changed = stored.clone();
        change(&mut changed);
        index::decode(changed.to_string().as_bytes()).unwrap_err().to_string()
    };
    fn first_rule(index: &mut Value) -> &mut Value {
        &mut index["held"][2][1]["good"]["Filter"]["rules"][0]
    }

    assert!(error_after(|index| first_rule(index)["action"] = json!("Later")).contains("Later"));
    assert!(error_after(|index| first_rule(index)["matches"]["later"] = json!(1)).ends_with("matches.later"));
    assert!(error_after(|index| index["held"][0][0]["kind"] = json!("XdpLater")).contains("XdpLater"));
    assert!(error_after(|index| index["fleet"]["later"] = json!(1)).contains("later"));
    assert_eq!(error_after(|index| index["later"] = json!(1)), "unknown field later");
}

#[test]
fn a_damaged_index_is_unreadable() {
    for bytes in [&b"\x01\xff"[..], b"[]", br#"{"held": 1, "newer": [1], "mass_deletion": 1, "nodes": [1]}"#]
    {
        assert!(index::decode(bytes).is_err(), "{bytes:?}");
    }
}
