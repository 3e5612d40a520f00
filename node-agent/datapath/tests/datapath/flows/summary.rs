//! Tests that the summary of the flow table rules unknown flows out, and never a wanted one.

use std::path::Path;
use std::time::Instant;

use aya::maps::{Array, Map, MapData};
use sluice_abi::{SUMMARY_WORDS, SharedMap};
use sluice_datapath::bench::Repeatable;
use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::test_run::XdpAction;
use sluice_frames::{Ipv4, udp};

use super::{NODE, incoming, plan, records};
use crate::traffic::{passes, udp_from};
use crate::world;

fn summary(root: &Path) -> Array<MapData, u64> {
    Array::try_from(
        Map::from_map_data(MapData::from_pin(root.join(SharedMap::FlowSummary.pin())).unwrap()).unwrap(),
    )
    .unwrap()
}

#[test]
fn a_restarted_agent_rebuilds_a_summary_that_hides_a_flow() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&plan(&[]), &eth).unwrap();
        assert!(records(1, "eth0"));
        let state = datapath.state().clone();
        drop(datapath);
        let mut outdated = summary(&world.root());
        for word in 0..SUMMARY_WORDS {
            outdated.set(word, &u64::MAX, 0).unwrap();
        }
        assert!(!passes("eth0", &incoming(1)), "the program reads the summary");

        let mut datapath = world.open_with(state);
        datapath.adopt(&plan(&[]), &eth).unwrap();
        datapath.seed_flow_table(Instant::now()).unwrap().join().unwrap();
        assert!(passes("eth0", &incoming(1)));
        assert!(records(2, "eth0"));
        let in_use = summary(&world.root()).iter().filter(|word| *word.as_ref().unwrap() != u64::MAX).count();
        assert!((4..10).contains(&in_use), "{in_use}");
    });
}

#[test]
fn flows_stay_wanted_while_other_cpus_record_and_summarise() {
    const FLOWS: u32 = 60_000;
    world::run(|world| {
        let (plan, ingress) = (plan(&[]), world.veth("eth0").ifindex);
        let loaded = load(&plan, &LoadSpec { samples: true, ..LoadSpec::everything(&plan) }).unwrap();
        loaded.record_sent(&[]).unwrap();
        let (recorder, remote) =
            (Repeatable::flow_recorder(&loaded).unwrap(), |number: u32| (0xc612_0000 + number).to_be_bytes());
        let record = |number| {
            let header = Ipv4 { source: NODE.into(), destination: remote(number).into(), ..Ipv4::default() };
            recorder.run(&header.frame(17, &udp(9, 40_000)), 1, 0).unwrap();
        };
        std::thread::scope(|scope| {
            let writers = [0, 1].map(|first| scope.spawn(move || (first..FLOWS).step_by(2).for_each(record)));
            while !writers.iter().all(|writer| writer.is_finished()) {
                loaded.record_sent(&[]).unwrap();
            }
        });
        let is_wanted = |number| {
            loaded.repeat(&udp_from(remote(number), NODE, 9, b"incoming"), 1, ingress).unwrap()
                == XdpAction::Pass
        };
        assert!((0..FLOWS).all(is_wanted) && !is_wanted(FLOWS));
    });
}
