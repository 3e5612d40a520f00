//! Flow samples: one in N packets of the sampled interfaces, each with its verdict.

use sluice_abi::{Sample, SampledFlow, Stage};

use crate::slots::SlotKey;

const XDP_ABORTED: u16 = 0;
const XDP_DROP: u16 = 1;
const XDP_PASS: u16 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowSample {
    /// Index of the sampled interface. On a bond, this is the bond and not its member.
    pub ifindex: u32,
    /// The sample stands for this many packets.
    pub rate: u32,
    pub verdict: SampleVerdict,
    /// The rule, default action, VIP or backend that decided, if any.
    pub owner: Option<SlotKey>,
    /// Frame length without the FCS.
    pub length: u32,
    /// The first bytes of the frame as it arrived, or as it left a load balancer's tunnel.
    pub bytes: Vec<u8>,
    /// `None` if the node's reaction to the packet cannot be known.
    pub flow: Option<SampledFlow>,
    /// The failsafe passed the packet before any rule.
    pub is_failsafe: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleVerdict {
    Pass,
    Drop,
    /// Sent to a backend.
    Forward,
}

/// The flow sampler's output since the previous read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowSamples {
    pub samples: Vec<FlowSample>,
    /// Samples that found a buffer full.
    pub lost: u64,
    /// All packets on the sampled interfaces.
    pub packets: u64,
}

impl FlowSamples {
    pub(super) fn add(&mut self, sample: &Sample, owner: Option<&SlotKey>, limit: usize) {
        if self.samples.len() >= limit {
            self.lost += 1;
            return;
        }
        let verdict = match sample.verdict {
            XDP_ABORTED | XDP_DROP => SampleVerdict::Drop,
            XDP_PASS => SampleVerdict::Pass,
            _ => SampleVerdict::Forward,
        };
        // A backend answers the clients directly, so the balancer does not see its reaction.
        let flow = if verdict == SampleVerdict::Forward { None } else { SampledFlow::from_word(sample.time) };
        self.samples.push(FlowSample {
            ifindex: sample.ingress,
            rate: sample.rate,
            verdict,
            owner: owner.cloned(),
            length: sample.length,
            bytes: sample.header().to_vec(),
            flow,
            is_failsafe: sample.stage == Stage::Failsafe as u8,
        });
    }
}
