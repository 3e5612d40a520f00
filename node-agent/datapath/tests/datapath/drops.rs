//! Samples of dropped packets.

use std::time::{Duration, SystemTime};

use aya::maps::{Array, Map, MapData};
use sluice_abi::{FullAt, SAMPLE_BYTES, SharedMap};
use sluice_datapath::{Datapath, Dropped, DroppedPacket, SAMPLES_PER_SECOND};
use sluice_policy::{Action, Filter, Hook, Mode, Rule};

use crate::plans::{compile, drop_port, drop_ports, filter};
use crate::traffic::{Wire, passes, udp, udp_from};
use crate::world;

const A_MINUTE: Duration = Duration::from_secs(60);

/// Sends frames, and waits until the last of them, which passes, has come out.
fn send(frames: impl IntoIterator<Item = Vec<u8>>) {
    let wire = Wire::on("xeth0");
    frames.into_iter().for_each(|frame| wire.send(&frame));
    assert!(passes("eth0", &udp(1, b"the last one")));
}

fn names(dropped: &Dropped) -> Vec<&str> {
    dropped.packets.iter().map(|packet| packet.owner.name.as_str()).collect()
}

/// Dropped packets of all rules.
fn counted(datapath: &Datapath) -> u64 {
    datapath.counters().unwrap().values().map(|counts| counts.drop.packets).sum()
}

fn dropped(datapath: &mut Datapath) -> Dropped {
    datapath.dropped().unwrap()
}

#[test]
fn a_drop_sample_has_the_packet_interface_and_rule() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7, 9]), &eth).unwrap();
        send([udp(9, b"before sampling")]);
        datapath.sample_drops(A_MINUTE).unwrap();
        assert_eq!(dropped(&mut datapath), Dropped::default());

        let before = SystemTime::now();
        let (short, long) = (udp(9, b"x"), udp(7, &[1; 1000]));
        send([short.clone(), long.clone()]);
        let found = dropped(&mut datapath);
        assert_eq!(names(&found), ["port-9", "port-7"], "passed packets are not sampled");
        assert_eq!((found.lost, found.suppressed), (0, 0));
        let [first, second] = &found.packets[..] else { panic!("{found:?}") };
        let DroppedPacket { time, owner, by_balancer, interface, length, weight, bytes, .. } = first;
        assert_eq!((owner.policy.as_str(), interface.as_str(), *by_balancer), ("uid-of-edge", "eth0", false));
        assert_eq!((*length as usize, *weight, bytes), (short.len(), 1, &short));
        let (early, late) = (before - Duration::from_millis(5), SystemTime::now() + Duration::from_millis(5));
        assert!(early < *time && *time < late, "{time:?}");
        assert_eq!((second.length as usize, &second.bytes[..]), (long.len(), &long[..SAMPLE_BYTES]));

        datapath.sample_drops(Duration::ZERO).unwrap();
        send([udp(9, b"after sampling")]);
        assert_eq!(dropped(&mut datapath), Dropped::default());
    });
}

#[test]
fn a_flood_that_one_rule_drops_does_not_hide_another_rules_packet() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7, 9]), &eth).unwrap();
        datapath.sample_drops(A_MINUTE).unwrap();
        let begun = std::time::Instant::now();
        send((0..2000).map(|_| udp(7, b"flood")).chain([udp(9, b"x")]));
        let earned = SAMPLES_PER_SECOND * (begun.elapsed().as_secs() + 1);
        let found = dropped(&mut datapath);
        let of_flood = names(&found).iter().filter(|name| **name == "port-7").count() as u64;
        assert!((SAMPLES_PER_SECOND..=SAMPLES_PER_SECOND + earned).contains(&of_flood), "{of_flood}");
        assert_eq!(names(&found).iter().filter(|name| **name == "port-9").count(), 1);
        assert_eq!((of_flood + 1 + found.suppressed, found.lost), (counted(&datapath), 0));
    });
}

#[test]
fn a_noisy_source_does_not_hide_the_other_sources_of_its_rule() {
    assert_other_sources_are_sampled(Hook::Xdp);
}

#[test]
fn a_noisy_source_hides_no_other_source_at_tc_ingress() {
    assert_other_sources_are_sampled(Hook::TcIngress);
}

fn assert_other_sources_are_sampled(hook: Hook) {
    world::run(move |world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath
            .apply(&compile(&[Filter { hook, ..filter("edge", &["eth0"], vec![drop_port(7)]) }]), &eth)
            .unwrap();
        datapath.sample_drops(A_MINUTE).unwrap();
        let clients = Vec::from_iter(
            (0..20).map(|host| udp_from([203, 0, 113, host], [198, 51, 100, 1], 7, b"client")),
        );
        let noise = std::iter::repeat_n(udp(7, b"noise"), 2000);
        send(noise.chain(clients.clone()));
        let samples = dropped(&mut datapath).packets.into_iter().map(|packet| packet.bytes);
        assert_eq!(Vec::from_iter(samples.filter(|bytes| bytes.ends_with(b"client"))), clients);
    });
}

#[test]
fn a_rule_in_audit_mode_shows_the_packets_that_it_would_drop() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let rules = vec![Rule { action: Action::Pass, ..drop_port(1) }, drop_port(7)];
        let allow_list =
            Filter { mode: Mode::Audit, default_action: Action::Drop, ..filter("edge", &["eth0"], rules) };
        datapath.apply(&compile(&[allow_list]), &eth).unwrap();
        datapath.sample_drops(A_MINUTE).unwrap();
        // The fast path leaves a packet at a port of the failsafe to the pipeline.
        send([udp(7, b"x"), udp(8, b"x"), udp(3784, b"x")]);
        let mut samples = dropped(&mut datapath);
        samples.packets.retain(|packet| packet.bytes.ends_with(b"x"));
        assert_eq!(names(&samples), ["port-7", "_default", "_default"]);
        assert!(samples.packets.iter().all(|packet| packet.is_audited && !packet.is_outgoing));
        assert_eq!(counted(&datapath), 0);
    });
}

#[test]
fn weights_estimate_a_burst_that_finds_its_bucket_empty() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        // Each rule is one independent trial.
        let ports: Vec<u16> = (1000..1200).collect();
        datapath.apply(&drop_ports(&["eth0"], &ports), &eth).unwrap();
        datapath.sample_drops(A_MINUTE).unwrap();
        let (mut steady, mut burst) = (0, 0);
        for port in ports {
            let frames = |count, payload| std::iter::repeat_n(udp(port, payload), count);
            let wire = Wire::on("xeth0");
            frames(20, &b"steady"[..]).chain(frames(100, &b"burst"[..])).for_each(|frame| wire.send(&frame));
            for packet in dropped(&mut datapath).packets {
                *if packet.bytes == udp(port, b"burst") { &mut burst } else { &mut steady } += packet.weight;
            }
        }
        // The standard deviation of the second sum is about 1,000.
        assert!(steady.abs_diff(4_000) <= 40 && burst.abs_diff(20_000) < 5_000, "{steady} and {burst}");
    });
}

#[test]
fn a_forged_flood_uses_few_buckets_of_senders_and_its_weights_estimate_it() {
    const SOURCES: u16 = 8_000;
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        // Each rule is one independent trial.
        let ports: Vec<u16> = (1000..1040).collect();
        datapath.apply(&drop_ports(&["eth0"], &ports), &eth).unwrap();
        datapath.sample_drops(A_MINUTE).unwrap();
        let mut estimate = 0;
        for port in ports {
            let sources = (0..SOURCES).map(u16::to_be_bytes);
            send(sources.map(|[high, low]| udp_from([100, 64, high, low], [198, 51, 100, 1], port, b"x")));
            for packet in dropped(&mut datapath).packets {
                estimate += packet.weight;
            }
            if port == 1000 {
                let pin = MapData::from_pin(world.root().join(SharedMap::SenderTokens.pin())).unwrap();
                let buckets = Array::<_, FullAt>::try_from(Map::from_map_data(pin).unwrap()).unwrap();
                let used = buckets.iter().filter(|full_at| *full_at.as_ref().unwrap() != 0).count();
                // If each packet took a token, the flood would use about 6,300 buckets.
                assert!(used < 4_000, "{used} buckets");
            }
        }
        // The standard deviation is at most 36,000.
        assert!(estimate.abs_diff(320_000) < 180_000, "{estimate}");
    });
}

#[test]
fn samples_lost_to_a_full_ring_are_counted() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        // Produce more samples than the ring holds. Many rules are needed, because each has a sample rate
        // limit.
        let ports: Vec<u16> = (1000..1150).collect();
        datapath.apply(&drop_ports(&["eth0"], &ports), &eth).unwrap();
        datapath.sample_drops(A_MINUTE).unwrap();
        send((0..15).flat_map(|_| ports.iter().map(|port| udp(*port, b"x"))));
        let found = dropped(&mut datapath);
        assert!(found.lost > 0 && found.packets.len() > 1000, "{} lost", found.lost);
        let all = found.packets.len() as u64 + found.lost + found.suppressed;
        assert_eq!(all, counted(&datapath));

        // The read has emptied the ring.
        send([udp(1000, b"x")]);
        assert_eq!(names(&dropped(&mut datapath)), ["port-1000"]);
    });
}

#[test]
fn sampling_works_across_plan_changes_and_restarts() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7, 9]), &eth).unwrap();
        datapath.sample_drops(A_MINUTE).unwrap();
        send([udp(7, b"x")]);
        // The slot of port 7 is freed after its sample was taken.
        datapath.apply(&drop_ports(&["eth0"], &[9, 11]), &eth).unwrap();
        send([udp(11, b"x")]);
        assert_eq!(names(&dropped(&mut datapath)), ["port-7", "port-11"]);

        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        datapath.adopt(&drop_ports(&["eth0"], &[9, 11]), &eth).unwrap();
        send([udp(9, b"the restart has stopped sampling")]);
        datapath.sample_drops(A_MINUTE).unwrap();
        send([udp(9, b"x")]);
        assert_eq!(names(&dropped(&mut datapath)), ["port-9"]);
    });
}

#[test]
fn sampling_stops_when_its_lease_expires() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[9]), &eth).unwrap();
        datapath.sample_drops(Duration::from_nanos(1)).unwrap();
        // The program reads the coarse clock, which lags by up to 10 ms.
        std::thread::sleep(Duration::from_millis(30));
        send([udp(9, b"x")]);
        assert_eq!(dropped(&mut datapath), Dropped::default());
    });
}
