//! XdpFilter.

use std::collections::BTreeSet;

use sluice_crds::{
    AttachMode as ApiAttach, DefaultAction, FilterRule, Hook as ApiHook, Kind, LaterFragments as ApiLater,
    MAX_RULES, MalformedAction, Mark as ApiMark, Mode as ApiMode, RuleAction, XdpFilter, XdpFilterSpec,
};
use sluice_policy::{
    Action, AttachMode, Filter, Hook, LaterFragments, Malformed, Mark, Mode, ObjectRef, Rule, Sparing,
};

use crate::error::{ValidationError, Validator};
use crate::expiry::moment;
use crate::names::check_name;
use crate::{flow_spec, limit, matching, rollout, selection, steering};

/// # Errors
/// Returns every invalid field.
pub fn admit_filter(found: &XdpFilter) -> Result<Filter, Vec<ValidationError>> {
    let object = ObjectRef {
        kind: Kind::XdpFilter.name().to_owned(),
        namespace: String::new(),
        name: found.metadata.name.clone().unwrap_or_default(),
        uid: found.metadata.uid.clone().unwrap_or_default(),
        generation: found.metadata.generation.unwrap_or_default(),
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    // Without `..`: a new field does not compile until it is looked at.
    let XdpFilterSpec {
        node_selector,
        interfaces,
        attach,
        priority,
        mode,
        default_action,
        malformed,
        allow_established,
        allow_cluster,
        skip_cluster,
        rules,
        steering,
        expires_at,
        rollout,
        upstream,
    } = &found.spec;
    if i16::try_from(*priority).is_err() {
        validator.reject(
            "spec.priority",
            format!("{priority} is out of range: write a number from -32768 to 32767"),
        );
    }
    validator.require(
        attach.hook == ApiHook::Xdp || attach.mode == ApiAttach::Auto,
        "spec.attach",
        "mode applies only to hook Xdp: remove mode, or write hook: Xdp",
    );
    validator.at_most(rules.len(), MAX_RULES, "spec.rules");
    check_unique(rules, &mut validator);
    let rules = if crate::pattern::check_count(rules, &mut validator) { &rules[..] } else { &[] };
    let mut filter = Filter {
        object,
        nodes: selection::nodes(node_selector.as_ref(), "spec.nodeSelector", &mut validator),
        interfaces: selection::interfaces(interfaces, &mut validator),
        attach: match attach.mode {
            ApiAttach::Auto => AttachMode::Auto,
            ApiAttach::Native => AttachMode::Native,
            ApiAttach::Generic => AttachMode::Generic,
            ApiAttach::Offload => AttachMode::Offload,
        },
        hook: match attach.hook {
            ApiHook::Xdp => Hook::Xdp,
            ApiHook::TcIngress => Hook::TcIngress,
            ApiHook::TcEgress => Hook::TcEgress,
        },
        mode: policy_mode(*mode),
        priority: *priority,
        default_action: match default_action {
            DefaultAction::Next => Action::Next,
            DefaultAction::Pass => Action::Pass,
            DefaultAction::Drop => Action::Drop,
        },
        malformed: match malformed {
            MalformedAction::Pass => Malformed::Pass,
            MalformedAction::Drop => Malformed::Drop,
        },
        allow_established: *allow_established,
        rules: rules.iter().enumerate().map(|(index, found)| rule(found, index, &mut validator)).collect(),
        expires: moment(expires_at.as_ref(), "spec.expiresAt", &mut validator),
        rollout: rollout.as_ref().map(|found| rollout::admit(found, "spec.rollout", &mut validator)),
        steering: steering::rules(steering, &mut validator),
        upstream: None,
        standby: None,
    };
    steering::check_placement(&filter, &mut validator);
    let cluster =
        [(allow_cluster, "allowCluster", Action::Pass), (skip_cluster, "skipCluster", Action::Next)];
    if let Some((_, field, action)) = cluster.into_iter().find(|(is_set, ..)| **is_set) {
        validator.require(
            filter.attach != AttachMode::Offload,
            &format!("spec.{field}"),
            &format!("{field} cannot be offloaded: remove it, or use another attach.mode"),
        );
        filter.rules.insert(0, Rule { action, ..Rule::allow_cluster(filter.hook) });
    }
    filter.upstream = upstream.as_ref().map(|found| flow_spec::admit(found, &filter, &mut validator));
    validator.finish(filter)
}

fn check_unique(rules: &[FilterRule], validator: &mut Validator) {
    let mut seen = BTreeSet::new();
    for (index, rule) in rules.iter().enumerate() {
        if !seen.insert(rule.name.as_str()) {
            let message = format!("rule names must be unique: rename one of the two named \"{}\"", rule.name);
            validator.reject(format!("spec.rules[{index}].name"), message);
        }
    }
}

fn rule(found: &FilterRule, index: usize, validator: &mut Validator) -> Rule {
    let path = format!("spec.rules[{index}]");
    let FilterRule { name, mode, later_fragments, matches, .. } = found;
    validator.label(name, &format!("{path}.name"));
    if later_fragments.is_some() && !matches.has_l4_fields() {
        let message = "laterFragments has no effect in a rule without ports, tcpFlags, icmp, dns, p0f or a payload match from \
             L4 or Payload: remove it";
        validator.reject(format!("{path}.laterFragments"), message);
    }
    Rule {
        name: name.clone(),
        action: admit_action(found, &path, validator),
        mode: policy_mode(mode.unwrap_or_default()),
        sparing: Sparing::Nothing,
        later_fragments: match found.later_fragments() {
            ApiLater::MatchL3 => LaterFragments::MatchL3,
            ApiLater::NoMatch => LaterFragments::NoMatch,
            ApiLater::Drop => LaterFragments::Drop,
        },
        matches: matching::admit(matches, &format!("{path}.match"), validator),
    }
}

/// Each action takes its settings from the field of its name.
fn admit_action(found: &FilterRule, path: &str, validator: &mut Validator) -> Action {
    let &FilterRule { action, ref rate_limit, ref mark, ref redirect, ref shape, .. } = found;
    validator.require(
        (action == RuleAction::Redirect) == redirect.is_some(),
        path,
        "action Redirect and the field redirect need each other: write both, or neither",
    );
    validator.require(
        (action == RuleAction::Shape) == shape.is_some(),
        path,
        "action Shape and the field shape need each other: write both, or neither",
    );
    if rate_limit.is_some() && action != RuleAction::RateLimit {
        let message =
            "rateLimit applies only to action RateLimit: write action: RateLimit, or remove rateLimit";
        validator.reject(path, message);
    }
    if mark.is_some() && action != RuleAction::Mark {
        validator.reject(path, "mark applies only to action Mark: write action: Mark, or remove mark");
    }
    let mut missing = |message| {
        validator.reject(path, message);
        Action::Drop
    };
    match action {
        RuleAction::Drop => Action::Drop,
        RuleAction::Pass => Action::Pass,
        RuleAction::Next => Action::Next,
        RuleAction::Count => Action::Count,
        RuleAction::Challenge => Action::Challenge,
        RuleAction::RateLimit => match rate_limit {
            Some(rate) => Action::RateLimit(limit::admit(rate, &format!("{path}.rateLimit"), validator)),
            None => missing(
                "action RateLimit requires a rate: add rateLimit with packetsPerSecond or bytesPerSecond, and burst",
            ),
        },
        RuleAction::Mark => match mark {
            Some(mark) => Action::Mark(admit_mark(mark, &format!("{path}.mark"), validator)),
            None => missing("action Mark requires a mark: add mark with value"),
        },
        RuleAction::Redirect => redirect.as_ref().map_or(Action::Drop, |found| {
            Action::Redirect(steering::redirect(found, &format!("{path}.redirect"), validator))
        }),
        RuleAction::Shape => shape.as_ref().map_or(Action::Drop, |found| {
            Action::Shape(steering::shape(found, &format!("{path}.shape"), validator))
        }),
    }
}

fn admit_mark(found: &ApiMark, path: &str, validator: &mut Validator) -> Mark {
    let ApiMark { value, mask } = *found;
    let mask = mask.unwrap_or(u32::MAX);
    validator.require(
        mask != 0,
        path,
        "mask is 0, so nothing is marked: write the bits to change, or remove mask",
    );
    if value & !mask != 0 {
        let wanted = value | mask;
        let message = format!(
            "value {value} has bits outside mask {mask}: write mask {wanted}, or value {}",
            value & mask
        );
        validator.reject(path, message);
    }
    Mark { value, mask }
}

fn policy_mode(mode: ApiMode) -> Mode {
    match mode {
        ApiMode::Enforce => Mode::Enforce,
        ApiMode::Audit => Mode::Audit,
    }
}
