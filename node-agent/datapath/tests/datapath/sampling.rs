//! Tests the flow sampler.

mod capture;

use std::time::Duration;

use sluice_abi::{SAMPLE_BYTES, Stat};
use sluice_datapath::{Datapath, FlowSamples, SampleVerdict};
use sluice_policy::{Action, Filter, Mark};

use crate::plans::{compile, drop_port, filter, protection, rule};
use crate::traffic::{Wire, passes, udp};
use crate::world;

/// `passes` sends this many frames.
const MARKERS: u64 = 2;

fn send(interface: &str, frames: impl IntoIterator<Item = Vec<u8>>) {
    let wire = Wire::on(&format!("x{interface}"));
    frames.into_iter().for_each(|frame| wire.send(&frame));
    assert!(passes(interface, &udp(1, b"the last one")));
}

fn start(datapath: &mut Datapath, rate: u32) {
    datapath.defences().set_sampling_rate(sluice_abi::SamplingRate::uniform(rate)).unwrap();
    datapath.defences().flow_samples().unwrap();
}

/// The first filter takes the fast path. A Mark rule for all packets keeps the second off it.
fn both_paths() -> [Filter; 2] {
    let marking = rule("mark", Action::Mark(Mark { value: 1, mask: 1 }), Default::default());
    [vec![drop_port(9)], vec![marking, drop_port(9)]].map(|rules| filter("edge", &["eth0", "eth1"], rules))
}

#[test]
fn a_sample_has_the_header_the_verdict_and_the_rule() {
    world::run(|world| {
        let interfaces = [world.veth("eth0"), world.veth("eth1")];
        let mut datapath = world.open();
        for filter in both_paths() {
            datapath.apply(&compile(&[filter, protection(&["eth0"])]), &interfaces).unwrap();
            assert_eq!(datapath.sampled_interfaces(), [interfaces[0].ifindex].into());
            start(&mut datapath, 1);
            datapath.sample_drops(Duration::from_secs(60)).unwrap();
            let (dropped, passed) = (udp(9, &[1; 1000]), udp(7, b"x"));
            let before = datapath.stats().unwrap().get(Stat::Packets);
            send("eth0", [dropped.clone(), passed.clone()]);
            send("eth1", [passed.clone()]);

            let FlowSamples { samples, lost, packets } = datapath.defences().flow_samples().unwrap();
            assert_eq!(
                (samples.len() as u64, lost, packets),
                (2 + MARKERS, 0, 2 + MARKERS),
                "only eth0 is sampled"
            );
            assert_eq!(datapath.stats().unwrap().get(Stat::Packets) - before, 3 + 2 * MARKERS);
            let [first, second] = [&samples[0], &samples[1]];
            assert_eq!(
                (first.verdict, first.owner.as_ref().unwrap().name.as_str()),
                (SampleVerdict::Drop, "port-9")
            );
            assert_eq!((first.length as usize, &first.bytes[..]), (dropped.len(), &dropped[..SAMPLE_BYTES]));
            assert_eq!((second.verdict, &second.owner, &second.bytes), (SampleVerdict::Pass, &None, &passed));
            assert_eq!((second.rate, second.ifindex), (1, interfaces[0].ifindex));
            assert_eq!(datapath.dropped().unwrap().packets.len(), 1, "the drop stream shares the ring");
            datapath.sample_drops(Duration::ZERO).unwrap();
        }
    });
}

/// The mix repeats every ten packets and the rate is a multiple of that, which would defeat a sampler with a fixed stride.
#[test]
fn estimates_of_a_periodic_mix_are_within_three_standard_deviations() {
    const PACKETS: usize = 20_000;
    const RATE: u32 = 20;
    const MIX: [u16; 10] = [9, 9, 9, 9, 9, 9, 7, 7, 7, 5];
    world::run(|world| {
        // One CPU numbers all packets, so the outcome is the same in every run.
        world::stay_on_one_cpu();
        let interfaces = [world.veth("eth0")];
        let mut datapath = world.open();
        for filter in both_paths() {
            datapath.apply(&compile(&[filter, protection(&["eth0"])]), &interfaces).unwrap();
            start(&mut datapath, RATE);
            send("eth0", MIX.iter().cycle().take(PACKETS).map(|port| udp(*port, b"x")));
            let flows = datapath.defences().flow_samples().unwrap();
            assert_eq!((flows.lost, flows.packets), (0, PACKETS as u64 + MARKERS));
            for port in [9u16, 7, 5] {
                let sent = (MIX.iter().filter(|one| **one == port).count() * PACKETS / MIX.len()) as f64;
                let of_port =
                    flows.samples.iter().filter(|sample| sample.bytes[36..38] == port.to_be_bytes());
                let estimate = f64::from(of_port.map(|sample| sample.rate).sum::<u32>());
                let deviation = (sent * f64::from(RATE - 1)).sqrt();
                assert!((estimate - sent).abs() <= 3.0 * deviation, "port {port}: {estimate} of {sent}");
            }
        }
    });
}

#[test]
fn thinning_keeps_fewer_dropped_samples_and_gives_them_a_higher_rate() {
    world::run(|world| {
        world::stay_on_one_cpu();
        let mut datapath = world.open();
        datapath
            .apply(
                &compile(&[filter("edge", &["eth0"], vec![drop_port(9)]), protection(&["eth0"])]),
                &[world.veth("eth0")],
            )
            .unwrap();
        datapath
            .defences()
            .set_sampling_rate(sluice_abi::SamplingRate { one_in: 4, drop_thinning: 3 })
            .unwrap();
        send("eth0", (0..8_000).map(|number| udp(if number % 10 == 0 { 7 } else { 9 }, b"x")));
        let samples = datapath.defences().flow_samples().unwrap().samples;
        for (verdict, rate, sent) in [(SampleVerdict::Pass, 4, 800), (SampleVerdict::Drop, 32, 7_200)] {
            let rates: Vec<u32> =
                samples.iter().filter(|sample| sample.verdict == verdict).map(|sample| sample.rate).collect();
            assert!(rates.iter().all(|found| *found == rate), "{rates:?}");
            assert!(
                rates.iter().sum::<u32>().abs_diff(sent) < sent / 4,
                "{verdict:?}: {} samples",
                rates.len()
            );
        }
    });
}

#[test]
fn a_full_ring_counts_lost_samples_and_slows_the_sampler_down() {
    world::run(|world| {
        let interfaces = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&compile(&[protection(&["eth0"])]), &interfaces).unwrap();
        start(&mut datapath, 1);
        // A burst would lower the rate before the ring is full.
        let paced = (0..5_000).inspect(|_| std::thread::sleep(Duration::from_micros(100)));
        send("eth0", paced.map(|_| udp(9, b"x")));
        let flows = datapath.defences().flow_samples().unwrap();
        assert!((1_000..2_000).contains(&flows.samples.len()), "{} samples", flows.samples.len());
        assert!((1..64).contains(&flows.lost), "{} lost", flows.lost);

        start(&mut datapath, 1);
        send("eth0", []);
        assert_eq!(datapath.defences().flow_samples().unwrap().samples.len() as u64, MARKERS);
    });
}
