//! Replaces `kernel.rs` in the client build, which has no eBPF program.

use std::time::Duration;

use sluice_interpret::packet::Packet;

use super::decision::Decision;
use crate::args::NodeArgs;
use crate::policies::Policies;

pub enum Kernel {}

impl Kernel {
    pub fn load(_: &Policies, _: &NodeArgs) -> anyhow::Result<Option<Kernel>> {
        eprintln!(
            "note: using --interpret, because the eBPF program needs Linux and the full build of kubectl-sluice"
        );
        Ok(None)
    }

    pub fn accepts(&self, _: &[u8]) -> bool {
        match *self {}
    }

    pub fn decide_at(
        &self,
        _: &Packet<'_>,
        _: Duration,
    ) -> anyhow::Result<Option<(Decision, Option<Vec<u8>>)>> {
        match *self {}
    }
}
