//! Limits the rate of echo requests. Every request counts, because the kernel answers forged ones too.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_abi::packet_class;

use crate::standby::armed::Armed;
use crate::standby::defence::{Arrival, Case, Defence, Suspicion};
use crate::standby::excess::Excess;
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::Rule;
use crate::standby::senders::Senders;
use crate::standby::traffic::Traffic;
use crate::standby::waiting::Wait;

#[derive(Default)]
pub struct EchoLimit;

impl Defence for EchoLimit {
    fn suspect(&self, arrival: &Arrival, knowledge: &Knowledge, _: &dyn Node) -> Option<Suspicion> {
        let has_arrived = matches!(arrival.sample.treatment, Treatment::Passed | Treatment::Balanced);
        if arrival.class != packet_class::ECHO_REQUEST || !has_arrived {
            return None;
        }
        let wide = knowledge.rule_for_network(&arrival.sample.packet, Traffic::EchoRequests)?;
        Some(Suspicion::of(wide, Wait::Kernel))
    }

    fn load(&mut self, sample: &NodeSample, _: &mut Excess, knowledge: &Knowledge, _: i64) -> f64 {
        knowledge.load_of(sample)
    }

    /// Monitors send a few pings at a steady pace.
    fn clients_to_spare(&self, rule: &Rule, senders: &Senders) -> BTreeSet<IpAddr> {
        senders.occasional(rule)
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        Some(case.armed_rule())
    }
}
