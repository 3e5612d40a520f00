//! Tests `block` and `unblock` with many addresses at once.

use std::fs::{self, File};

use super::{CLIENT, Scene, WEB};
use crate::cli::fleet::Cli;

mod slow {
    use super::*;

    #[test]
    fn one_call_blocks_and_unblocks_a_thousand_addresses() {
        let scene = Scene::start("slbm");
        let long = (0x1000..0x1000 + 999).map(|host| format!("2001:db8:aaaa:bbbb:cccc:dddd:eeee:{host:x}"));
        let list = long.chain([CLIENT.to_owned()]).collect::<Vec<_>>().join(" ");
        scene.run(&format!("block {list} 10.80.0.0/16")).fails(1, &["10.80.0.0/16 overlaps"]);
        assert_eq!(
            scene.run(&format!("block {list}")).succeeds(),
            "1000 addresses are blocked on 1 of 1 nodes\n"
        );
        assert_eq!((scene.blocked().len(), scene.connects(WEB)), (1_000, false));
        assert_eq!(
            scene.run(&format!("unblock {list}")).succeeds(),
            "1000 of 1000 addresses are unblocked on 1 of 1 nodes\n"
        );
        assert_eq!((scene.blocked().len(), scene.connects(WEB)), (0, true));
    }

    #[test]
    fn unblock_all_removes_the_blocks_of_one_reason_or_of_every_reason() {
        let scene = Scene::start("slbz");
        scene.run(&format!("block {CLIENT} --reason manual")).succeeds();
        scene.run(&format!("block {CLIENT} 192.0.2.7 --reason jail")).succeeds();
        scene.run("unblock").fails(2, &["ADDRESS"]);
        scene.run(&format!("unblock --all {CLIENT}")).fails(2, &["--all"]);
        let said = scene.run("unblock --all --reason jail -o json").json();
        assert_eq!(said["unblocked"].as_array().unwrap().len(), 2, "{said}");
        assert_eq!((scene.blocked().len(), scene.connects(WEB)), (1, false));
        assert_eq!(
            scene.run("unblock --all").succeeds(),
            format!("{CLIENT}/32 is unblocked on 1 of 1 nodes\n")
        );
        assert!(scene.connects(WEB));
        assert_eq!(scene.run("unblock --all").succeeds(), "No blocks to remove.\n");
    }

    #[test]
    fn addresses_come_from_a_file_or_standard_input() {
        let scene = Scene::start("slbi");
        let list = scene.directory.path().join("list.txt");
        fs::write(&list, format!("{CLIENT}\nnonsense\n")).unwrap();
        scene.run(&format!("block -f {}", list.display())).fails(1, &["line 2"]);
        scene.run("block -f - -f -").fails(2, &["only once"]);
        assert!(scene.blocked().is_empty());

        fs::write(&list, format!("# scanners\n{CLIENT}\n192.0.2.0/24\n")).unwrap();
        scene.run(&format!("block -f {}", list.display())).succeeds();
        assert_eq!((scene.blocked().len(), scene.connects(WEB)), (2, false));
        let mut unblock = Cli(&scene.fleet).command("unblock -f - --data");
        let output = unblock.arg(scene.fleet.data()).stdin(File::open(&list).unwrap()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!((scene.blocked().len(), scene.connects(WEB)), (0, true));
    }

    #[test]
    fn the_list_holds_a_hundred_thousand_timed_blocks_and_takes_one_more() {
        let scene = Scene::start("slbf");
        let list = scene.directory.path().join("list.txt");
        let host = |number: u32| format!("{}\n", std::net::Ipv4Addr::from(0x6440_0000 + 2 * number));
        fs::write(&list, (0..100_000).map(host).collect::<String>()).unwrap();
        scene.run(&format!("block -f {} --for 1h --reason jail --timeout 3m", list.display())).succeeds();
        assert!(scene.connects(WEB));
        scene.run(&format!("block {CLIENT} --reason manual")).succeeds();
        assert_eq!((scene.blocked().len(), scene.connects(WEB)), (100_001, false));
        assert!(scene.run(&format!("why {CLIENT}")).succeeds().contains("/32 (manual)"));
        let shows_parts = |command| scene.run(command).succeeds().contains("sluice-blocked-01");
        assert_eq!(["status", "status -o wide"].map(shows_parts), [false, true]);
        scene.run("unblock 100.64.0.0/24").fails(1, &[]);

        scene.run("unblock --all --reason jail --timeout 3m").succeeds();
        assert_eq!((scene.blocked().len(), scene.connects(WEB)), (1, false));
        scene.run(&format!("unblock {CLIENT}")).succeeds();
        assert!(scene.connects(WEB));
    }
}
