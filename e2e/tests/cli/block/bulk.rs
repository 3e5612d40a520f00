//! Tests `block` and `unblock` with many addresses at once.

use super::{CLIENT, Scene, WEB};

#[test]
fn one_call_blocks_and_unblocks_a_thousand_addresses() {
    let scene = Scene::start("slbm");
    let long = (0x1000..0x1000 + 999).map(|host| format!("2001:db8:aaaa:bbbb:cccc:dddd:eeee:{host:x}"));
    let list = long.chain([CLIENT.to_owned()]).collect::<Vec<_>>().join(" ");
    scene.run(&format!("block {list} 10.80.0.0/16")).fails(1, &["10.80.0.0/16 overlaps"]);
    scene.run(&format!("block {list}")).succeeds();
    assert_eq!((scene.blocked().len(), scene.connects(WEB)), (1_000, false));
    scene.run(&format!("unblock {list}")).succeeds();
    assert_eq!((scene.blocked().len(), scene.connects(WEB)), (0, true));
}
