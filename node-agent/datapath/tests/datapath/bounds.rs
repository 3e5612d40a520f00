//! Tests the agent's limits on program size.

use sluice_datapath::ProgramLimits;
use sluice_problem::Reason;

use crate::plans::{compile, drop_port, drop_ports, drop_source, filter};
use crate::traffic::{Wire, udp};
use crate::world;

#[test]
fn an_oversized_program_is_rejected_before_it_is_attached() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let small = drop_ports(&["eth0"], &[7]);
        let found = datapath.apply(&small, &eth).unwrap().program.expect("a program runs");
        assert!(found.verified_instructions > 0 && found.jited_size > 0, "{found:?}");

        // The running program is exactly at the limits.
        let (verified_instructions, jited_bytes) = (found.verified_instructions, found.jited_size);
        let wide = ProgramLimits::default();
        let large = compile(&[filter("edge", &["eth0"], vec![drop_source("203.0.113.0/24"), drop_port(7)])]);
        for (bounds, limit, what) in [
            (ProgramLimits { verified_instructions, ..wide }, verified_instructions, "verifier instructions"),
            (ProgramLimits { jited_bytes, ..wide }, jited_bytes, "bytes of machine code"),
            (ProgramLimits { maps: 3, ..wide }, 3, "maps"),
        ] {
            datapath = datapath.with_program_bounds(bounds);
            let error = datapath.apply(&large, &eth).expect_err("a larger program");
            assert_eq!(error.reason(), Reason::ProgramTooLarge);
            let message = error.to_string();
            assert!(
                message.contains(what) && message.contains(&format!("the agent's limit is {limit}:")),
                "{message}"
            );
            assert_eq!(datapath.plan_hash(), Some(small.hash()));
            assert_eq!(world.programs().len(), 1);
            Wire::on("xeth0").send(&udp(7, b"dropped as before"));
            let again = datapath.apply(&small, &eth).unwrap();
            assert_eq!((again.loaded, again.program), (0, Some(found)));
        }
        let dropped = || datapath.counters().unwrap().values().map(|counts| counts.drop.packets).sum::<u64>();
        world::eventually("all packets dropped", || dropped() == 3);
        assert_eq!(datapath.with_program_bounds(wide).apply(&large, &eth).unwrap().loaded, 1);
    });
}
