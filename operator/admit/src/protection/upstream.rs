//! Validates `spec.upstream` of an XdpProtection.

use std::time::Duration;

use sluice_crds::{
    MAX_BLACKHOLES, MAX_FLOW_RULES, Upstream as ApiUpstream, UpstreamBlackhole, UpstreamFlowSpec,
    UpstreamMode,
};
use sluice_policy::{Blackhole, FlowSpecLimits, Upstream};

use crate::addresses::prefixes;
use crate::bgp_peer::{communities, duration_of_at_least, upstream_peers};
use crate::error::Validator;

const DEFAULT_DURATION: Duration = Duration::from_mins(10);
const DEFAULT_MAX_RULES: u32 = 20;
const DEFAULT_MAX_ROUTES: u32 = 1;
const MIN_DURATION_SECONDS: u64 = 5;
/// RFC 7999 defines the first and recommends the second.
const DEFAULT_COMMUNITIES: [&str; 2] = ["65535:666", "no-export"];
const ZERO_IS_INVALID: &str = "0 is out of range: write 1 or more";

pub fn admit(upstream: &ApiUpstream, validator: &mut Validator) -> Upstream {
    let has_route = upstream.flow_spec.is_some() || upstream.blackhole.is_some();
    validator.require(has_route, "spec.upstream", "nothing is announced: write flowSpec or blackhole");
    Upstream {
        peers: upstream_peers(&upstream.peers, validator),
        duration: duration_of_at_least(
            upstream.duration.as_ref(),
            MIN_DURATION_SECONDS,
            "spec.upstream.duration",
            validator,
        )
        .unwrap_or(DEFAULT_DURATION),
        flow_spec: upstream.flow_spec.as_ref().map(|limits| flow_spec(limits, validator)),
        blackhole: upstream.blackhole.as_ref().map(|settings| blackhole(settings, validator)),
    }
}

fn flow_spec(settings: &UpstreamFlowSpec, validator: &mut Validator) -> FlowSpecLimits {
    let max_rules = settings.max_rules.unwrap_or(DEFAULT_MAX_RULES);
    validator.within(max_rules, 1..=MAX_FLOW_RULES as u32, "spec.upstream.flowSpec.maxRules");
    validator.require(
        settings.above_bits_per_second > 0,
        "spec.upstream.flowSpec.aboveBitsPerSecond",
        ZERO_IS_INVALID,
    );
    FlowSpecLimits {
        above_bits_per_second: settings.above_bits_per_second,
        max_rules,
        announces_uncertain: settings.uncertain_rules == Some(UpstreamMode::Auto),
    }
}

fn blackhole(settings: &UpstreamBlackhole, validator: &mut Validator) -> Blackhole {
    let path = |field: &str| format!("spec.upstream.blackhole.{field}");
    let max_routes = settings.max_routes.unwrap_or(DEFAULT_MAX_ROUTES);
    validator.within(max_routes, 1..=MAX_BLACKHOLES, &path("maxRoutes"));
    validator.require(settings.above_bits_per_second > 0, &path("aboveBitsPerSecond"), ZERO_IS_INVALID);
    validator.require(
        !settings.cidrs.is_empty(),
        &path("cidrs"),
        "is empty: write the prefixes that may be given up",
    );
    let texts = if settings.communities.is_empty() {
        &DEFAULT_COMMUNITIES.map(str::to_owned)[..]
    } else {
        &settings.communities
    };
    let (communities, large_communities) = communities(texts, &path("communities"), validator);
    Blackhole {
        above_bits_per_second: settings.above_bits_per_second,
        cidrs: prefixes(&settings.cidrs, &path("cidrs"), validator),
        communities,
        large_communities,
        is_automatic: settings.mode == Some(UpstreamMode::Auto),
        max_routes,
    }
}
