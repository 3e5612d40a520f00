//! Asks the running programs whether they would have let a client open its connection.

use sluice_abi::ESTABLISHED_ENTRY;
use sluice_plan::Hook;

use super::Datapath;
use super::flow_recording::matches_connection;
use super::loaded_program::LoadedProgram;
use crate::accepted::AcceptedConnection;
use crate::load::{entries, test_run};
use crate::self_test::syn_frame;
use crate::test_run::{STAGED, TCX_DROP};

const XDP_DROP: u32 = 1;

impl Datapath {
    /// Returns the connections whose SYN the interface's filters would drop, if `allowEstablished` could spare them.
    ///
    /// Returns none if a rule matches on `connection`, because a test run cannot decide that.
    pub fn refused_on(&self, ifindex: u32, connections: &[AcceptedConnection]) -> Vec<AcceptedConnection> {
        let Some(plan) = self.plan() else { return Vec::new() };
        let allows_established = entries(plan).any(|entry| entry.rule == ESTABLISHED_ENTRY);
        if !allows_established || entries(plan).any(|entry| matches_connection(&entry)) {
            return Vec::new();
        }

        let runs_here = |program: &&LoadedProgram| {
            let interfaces =
                self.attachments.interfaces_running(|hook, id| hook != Hook::TcEgress && id == program.id());
            interfaces.contains(&ifindex)
        };
        let programs: Vec<&LoadedProgram> =
            self.programs.all().iter().map(|program| &**program).filter(runs_here).collect();
        let is_refused = |connection: &&AcceptedConnection| {
            let frame = syn_frame(connection.client(), connection.server());
            programs.iter().any(|program| drops(program, &frame))
        };
        connections.iter().filter(is_refused).cloned().collect()
    }
}

/// Returns false if the program cannot run the frame.
fn drops(program: &LoadedProgram, frame: &[u8]) -> bool {
    let Some(params) = program.params.as_ref().filter(|params| params.spec.is_testable()) else {
        return false;
    };
    let run = |ingress| test_run(program.fd(), frame, &mut [], 1, ingress);
    match params.spec.hook {
        Hook::Xdp => run(Some(STAGED)).is_ok_and(|run| run.action == XDP_DROP),
        Hook::TcIngress | Hook::TcEgress => run(None).is_ok_and(|run| run.action == TCX_DROP),
    }
}
