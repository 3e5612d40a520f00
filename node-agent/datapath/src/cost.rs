//! Measures a program's time per packet on this machine, using the kernel's own clock.

use std::io;
use std::os::fd::BorrowedFd;

use sluice_plan::Hook;

use crate::load::test_run;
use crate::self_test::unmatched_packets;
use crate::test_run::STAGED;

/// Runs per frame. The fastest one counts, because other load on the machine can only slow a run down.
const ROUNDS: usize = 16;
/// With a higher value, the kernel adds the program to its XDP dispatcher during the run
/// (`bpf_prog_test_run_xdp`). That patches code that live packets run through.
const REPEAT: u32 = 1;

/// Returns the nanoseconds for a plain packet from an unrelated host, as the maximum over TCP, UDP, IPv4 and
/// IPv6. The result includes the time to read the clock. No counter changes.
pub fn ns_per_packet(program: BorrowedFd<'_>, hook: Hook) -> io::Result<u32> {
    let ingress = (hook == Hook::Xdp).then_some(STAGED);
    let mut slowest = 0;
    for frame in unmatched_packets() {
        let mut shortest = u32::MAX;
        for _ in 0..ROUNDS {
            shortest = shortest.min(test_run(program, &frame, &mut [], REPEAT, ingress)?.duration);
        }
        slowest = slowest.max(shortest);
    }
    Ok(slowest)
}
