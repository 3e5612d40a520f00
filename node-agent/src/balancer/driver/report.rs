//! Converts the load balancer's report to its message.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_balance::assessment::ProxyRules;
use sluice_balance::attraction::Rank;
use sluice_balance::{BalancerReport, Report};
use sluice_proto::v1::{self, OfferRank, Offers, ServiceState, ServiceStates};

use super::connection_counts::Counts;

pub fn encode(
    Report { mut balancers, has_kube_proxy, has_cilium, is_shutting_down, offers }: Report,
    counts: &Counts,
) -> ServiceStates {
    for uid in counts.keys() {
        balancers.entry(uid.clone()).or_default();
    }
    ServiceStates {
        services: balancers.into_iter().map(|(uid, report)| encode_balancer(uid, report, counts)).collect(),
        has_kube_proxy,
        has_cilium,
        is_shutting_down,
        offers: offers.map(encode_offers),
    }
}

fn encode_balancer(policy_uid: String, report: BalancerReport, counts: &Counts) -> ServiceState {
    let rules = match report.rules {
        ProxyRules::Present => v1::ProxyRules::Present,
        ProxyRules::Awaited => v1::ProxyRules::Awaited,
        ProxyRules::Missing => v1::ProxyRules::Missing,
    };
    ServiceState {
        open_connections: counts.get(&policy_uid).copied(),
        policy_uid,
        proxy_failure: report.proxy_failure,
        proxy_is_absent: report.proxy_is_absent,
        rules: rules.into(),
        has_tcp_strays: report.has_tcp_strays,
        has_udp_strays: report.has_udp_strays,
        is_checking: report.is_checking,
        silent_backends: report.silent.iter().map(IpAddr::to_string).collect(),
        recovered_backends: report.bypassed.iter().map(IpAddr::to_string).collect(),
        ..ServiceState::default()
    }
}

fn encode_offers(offers: BTreeMap<IpAddr, Rank>) -> Offers {
    let encode_rank = |rank| match rank {
        Rank::Normal => OfferRank::Normal,
        Rank::HeldBack => OfferRank::HeldBack,
        Rank::LastResort | Rank::Joining => OfferRank::LastResort,
    };
    Offers {
        ranks: offers.into_iter().map(|(vip, rank)| (vip.to_string(), encode_rank(rank).into())).collect(),
    }
}
