//! Tests the generated fast path. Only live runs take it, and the oracle compares their verdicts and counters too.

use std::net::IpAddr;

use ipnet::IpNet;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::test_run::{MIN_FRAME, XdpAction};
use sluice_e2e::oracle::{
    Node, Tally, as_mitigation, balancer_alone, compare, live_interface, ports_alone, random_small_node,
};
use sluice_e2e::packets::typical::{udp, udp_v6};
use sluice_e2e::packets::{Generator, Ipv4, Named, corpus, tcp};
use sluice_plan::Drain;
use sluice_policy::{Action, CLUSTER, Hook, Rule};

/// `SLUICE_SEEDS` overrides it.
const SEEDS: u64 = 24;

fn has_fast_path(node: &Node) -> bool {
    load(&node.plan, &LoadSpec::everything(&node.plan)).expect("the plan loads").has_fast_path()
}

#[test]
fn generated_code_agrees_with_the_interpreter() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let seeds = std::env::var("SLUICE_SEEDS").map_or(SEEDS, |text| text.parse().expect("a number"));
    let (mut tally, mut generated) = (Tally::default(), 0);
    for seed in 0..seeds {
        let node = random_small_node(&mut StdRng::seed_from_u64(seed)).expect("the policies compile");
        generated += u64::from(has_fast_path(&node));
        let mut generator = Generator::new(StdRng::seed_from_u64(seed));
        let random =
            (0..600).map(|number| Named { name: format!("random {number}"), frame: generator.frame() });
        let packets: Vec<Named> = corpus().into_iter().chain(random).collect();
        tally.add(
            &compare(&node, &node.plan, &packets).unwrap_or_else(|error| panic!("seed {seed}: {error:#}")),
        );
    }
    println!("{generated} of {seeds} nodes: {tally:?}");
    assert!(
        generated >= seeds / 2 && tally.live >= 500 * seeds && tally.by_rule >= 50 * seeds,
        "{generated}: {tally:?}"
    );
}

/// A staged run takes the compiled program and a live run the fast path. Both must send the same bytes.
#[test]
fn the_fast_path_balances_as_the_compiled_program_does() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let alone = balancer_alone().expect("the policies compile");
    // The rules alternate between Drop and Pass, and the second covers a port of the VIP.
    let mut filters = ports_alone().expect("the policies compile").world.filters;
    filters[0].rules.truncate(4);
    filters[0].default_action = Action::Next;
    let mitigations = filters.iter().cloned().map(as_mitigation).collect();
    let mut across_families = alone.world.services.clone();
    across_families[0].balancer.backends.retain(|backend| backend.address.is_ipv6());
    let mut gue = alone.world.services.clone();
    gue[0].balancer.options.tunnel = sluice_policy::Tunnel::Gue;
    let others = [
        Node::new(vec![], across_families),
        Node::new(vec![], gue),
        alone.with_filters(filters),
        alone.with_filters(mitigations),
    ];
    let ingress = live_interface().expect("an interface");
    for node in others.map(|node| node.expect("the policies compile")).into_iter().chain([alone]) {
        let loaded = load(&node.plan, &LoadSpec::everything(&node.plan)).expect("the plan loads");
        assert!(loaded.has_fast_path());
        let mut forwarded = 0;
        for Named { name, frame } in corpus() {
            if frame.len() < MIN_FRAME {
                continue;
            }
            let staged = loaded.run(&frame).unwrap_or_else(|error| panic!("{name}: {error:?}"));
            let (live, sent) = loaded.run_live(&frame, ingress).expect("the frame runs");
            let live = if live == XdpAction::Redirect { XdpAction::Tx } else { live };
            assert_eq!((live, sent), (staged.verdict, staged.frame_out), "{name}");
            forwarded += u32::from(live == XdpAction::Tx);
        }
        assert!(forwarded > 0);
    }
}

/// Staged runs take the compiled program and keep their own record of connections, so both must make the same choices.
#[test]
fn the_fast_path_keeps_connections_on_draining_backends_without_an_agent() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let ingress = live_interface().expect("an interface");
    for draining in [1, 2] {
        let mut plan = balancer_alone().expect("the policies compile").plan;
        let part = &mut plan.balancers.parts[0];
        let previous = part.targets.iter().take(draining).map(|target| target.backend).collect();
        part.settings.drains = vec![Drain { vip: 0, previous, slots: (0..256).collect() }];
        let (vip, port) = (part.vips[0].address, part.vips[0].port);
        let IpAddr::V4(destination) = vip else { panic!("the first VIP is IPv4") };
        let loaded = load(&plan, &LoadSpec::everything(&plan)).expect("the plan loads");
        let mut moved = 0;
        for source in 40_000..40_050 {
            // An old connection, a new one from SYN to FIN, and a straggler.
            let sent = [0x10, 0x02, 0x10, 0x18, 0x18, 0x11, 0x10].map(|flags| {
                let frame = Ipv4 { destination, ..Ipv4::default() }.frame(6, &tcp(source, port, flags));
                let staged = loaded.run(&frame).expect("the frame runs").frame_out;
                assert_eq!(loaded.run_live(&frame, ingress).expect("the frame runs").1, staged, "{flags:#x}");
                staged[30..34].to_vec()
            });
            assert!(sent[2..].iter().all(|backend| *backend == sent[1]), "{sent:?}");
            moved += u32::from(sent[0] != sent[1]);
        }
        assert!(moved > 10, "{moved}");
    }
}

/// Rules that defer have their own code for ruling out members. A wrong miss would drop a packet from an exempt source.
#[test]
fn exempt_sources_are_found_in_sets_of_every_size() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let mut rng = StdRng::seed_from_u64(1);
    // The last set needs the large front.
    for size in [0, 1, 5, 40, 3_000, 20_000, 600_000] {
        // Every other address is crowded into one /16. The set of 5 and larger ones include the last address.
        let mut addresses: Vec<u32> =
            (0..size).map(|number| rng.random::<u32>() >> (number % 2 * 16)).collect();
        addresses.extend((size >= 5).then_some(u32::MAX));
        let v6 = |bits: u32| (0x2a00 << 112 | u128::from(bits) << 48).to_be_bytes();
        let of_v6 = addresses.iter().rev().take(20_000).map(|bits| IpAddr::from(v6(*bits)));
        let of_v4 = addresses.iter().map(|bits| IpAddr::from(bits.to_be_bytes()));
        let set = of_v4.chain(of_v6).map(IpNet::from).collect();
        let mut filters = ports_alone().expect("the policies compile").world.filters;
        let exempt = Rule { action: Action::Next, ..Rule::allow_cluster(Hook::Xdp) };
        filters[0].rules = vec![exempt].into();
        let node =
            Node::with_sets(filters, Vec::new(), [(CLUSTER.to_owned(), set)].into()).expect("it compiles");
        assert!(has_fast_path(&node));
        let tried = addresses.iter().rev().take(300).chain(&[0, u32::MAX]);
        let sources =
            tried.flat_map(|bits| [bits.wrapping_sub(1), *bits, bits.wrapping_add(1), bits ^ 0x00f0_0000]);
        let of_both_families = |bits: u32| {
            let mut frame_v6 = udp_v6(7);
            frame_v6[22..38].copy_from_slice(&v6(bits));
            [udp(bits.to_be_bytes(), 7), frame_v6]
                .map(|frame| Named { name: format!("from {bits:#x}"), frame })
        };
        let packets: Vec<Named> = sources.flat_map(of_both_families).collect();
        let tally = compare(&node, &node.plan, &packets).unwrap_or_else(|error| panic!("{size}: {error:#}"));
        assert_eq!(tally.live, packets.len() as u64);
    }
}
