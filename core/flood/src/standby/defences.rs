//! The defences of one guard. Each module has one, with its trigger, its safety check, its end and its thresholds.

mod dns_truncation;
mod echo_limit;
mod heavy_sources;
mod no_receiver;
mod out_of_state_tcp;
mod reflection;
mod retry_test;
mod syn_challenge;

use super::armed::Armed;
use super::defence::{Case, Defence};
use super::traffic::Traffic;

#[derive(Default)]
pub(super) struct Defences {
    pub syn_challenge: syn_challenge::SynChallenge,
    out_of_state_tcp: out_of_state_tcp::OutOfStateTcp,
    dns_truncation: dns_truncation::DnsTruncation,
    reflection: reflection::Reflection,
    retry_test: retry_test::RetryTest,
    heavy_sources: heavy_sources::HeavySources,
    pub no_receiver: no_receiver::NoReceiver,
    echo_limit: echo_limit::EchoLimit,
}

impl Defences {
    /// Returns them in the order in which they may claim a sample.
    pub fn all(&mut self) -> [&mut dyn Defence; 8] {
        [
            &mut self.syn_challenge,
            &mut self.out_of_state_tcp,
            &mut self.dns_truncation,
            &mut self.reflection,
            &mut self.retry_test,
            &mut self.heavy_sources,
            &mut self.no_receiver,
            &mut self.echo_limit,
        ]
    }

    /// Returns `None` for the traffic of a limit.
    pub fn against(&mut self, traffic: Traffic) -> Option<&mut dyn Defence> {
        Some(match traffic {
            Traffic::Syns { .. } => &mut self.syn_challenge,
            Traffic::SynAcks | Traffic::Segments { .. } => &mut self.out_of_state_tcp,
            Traffic::Queries => &mut self.dns_truncation,
            Traffic::Replies { .. } | Traffic::Fragments => &mut self.reflection,
            Traffic::Junk { .. } => &mut self.retry_test,
            Traffic::HeavySources { .. } => &mut self.heavy_sources,
            Traffic::ClosedPorts { .. } | Traffic::Protocol(_) => &mut self.no_receiver,
            Traffic::EchoRequests => &mut self.echo_limit,
            Traffic::NewFlows { .. } | Traffic::Requests { .. } | Traffic::Connections { .. } => return None,
        })
    }

    /// Returns the safe rules for an excess that has tripped, the mildest first.
    pub fn propose(&mut self, case: &mut Case) -> Vec<Armed> {
        let defence = self.against(case.proposal.rule.traffic);
        let Some(rule) = defence.and_then(|defence| defence.propose(case)) else { return Vec::new() };
        let ban = self.heavy_sources.ban_instead(case);
        ban.into_iter().chain([rule]).collect()
    }
}
