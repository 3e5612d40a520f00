//! Validates an XdpFilter.

use std::collections::BTreeSet;

use sluice_crds::{
    AttachMode as ApiAttach, DefaultAction, FilterRule, Hook as ApiHook, Kind, LaterFragments as ApiLater,
    MAX_RULE_COMMENT_CHARS, MAX_RULES, MalformedAction, Mark as ApiMark, Mode as ApiMode, RuleAction,
    XdpFilter, XdpFilterSpec,
};
use sluice_policy::{
    Action, AttachMode, Filter, Hook, Interfaces, LaterFragments, Logging, Malformed, Mark, Mode, ObjectRef,
    Rule, Sparing,
};

use crate::error::{ValidationError, Validator};
use crate::expiry::expiry_ms;
use crate::names::check_name;
use crate::{flow_spec, limit, matching, rollout, selection, steering};

/// Where the nodes of a policy run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Platform {
    /// The nodes and their pods need to reach each other.
    Kubernetes,
    /// The machines of a fleet may be strangers to each other.
    #[default]
    Machines,
}

/// Validates a filter for [`Platform::Machines`].
///
/// # Errors
/// Returns every invalid field.
pub fn admit_filter(api_filter: &XdpFilter) -> Result<Filter, Vec<ValidationError>> {
    admit_filter_on(Platform::Machines, api_filter)
}

/// # Errors
/// Returns every invalid field.
pub fn admit_filter_on(platform: Platform, api_filter: &XdpFilter) -> Result<Filter, Vec<ValidationError>> {
    let object = ObjectRef {
        kind: Kind::XdpFilter.name().to_owned(),
        namespace: String::new(),
        name: api_filter.metadata.name.clone().unwrap_or_default(),
        uid: api_filter.metadata.uid.clone().unwrap_or_default(),
        generation: api_filter.metadata.generation.unwrap_or_default(),
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    // The pattern has no `..`, so a new field does not compile until it is validated.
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
    } = &api_filter.spec;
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
    // The rules of a filter with too many patterns are not validated, because compiling those would take long.
    let has_few_patterns = crate::pattern::check_count(rules, &mut validator);
    let rules = if has_few_patterns { &rules[..] } else { &[] };
    let mut filter = Filter {
        object,
        nodes: selection::nodes(node_selector.as_ref(), "spec.nodeSelector", &mut validator),
        interfaces: match interfaces {
            Some(selector) => selection::interfaces(selector, &mut validator),
            None => Interfaces::every_outward(),
        },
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
            DefaultAction::Reject => Action::Reject,
        },
        malformed: match malformed {
            MalformedAction::Pass => Malformed::Pass,
            MalformedAction::Drop => Malformed::Drop,
        },
        allow_established: *allow_established == Some(true),
        rules: rules
            .iter()
            .enumerate()
            .map(|(index, api_rule)| rule(api_rule, index, &mut validator))
            .collect(),
        expires: expiry_ms(expires_at.as_ref(), "spec.expiresAt", &mut validator),
        rollout: rollout.as_ref().map(|rollout| rollout::admit(rollout, "spec.rollout", &mut validator)),
        steering: steering::rules(steering, &mut validator),
        upstream: None,
        standby: None,
    };
    steering::check_placement(&filter, &mut validator);
    if *allow_cluster == Some(true) {
        add_cluster_rule(&mut filter, "allowCluster", Action::Pass, &mut validator);
    } else if *skip_cluster {
        add_cluster_rule(&mut filter, "skipCluster", Action::Next, &mut validator);
    }
    filter.upstream = upstream.as_ref().map(|upstream| flow_spec::admit(upstream, &filter, &mut validator));
    // The defaults come last, because the checks above must object only to what the user has written.
    add_defaults_of_allow_list(&mut filter, &api_filter.spec, platform);
    validator.finish(filter)
}

/// Keeps an allow-list from cutting off the node's own connections and the cluster.
fn add_defaults_of_allow_list(filter: &mut Filter, spec: &XdpFilterSpec, platform: Platform) {
    filter.allow_established = spec.allows_established();
    let has_chosen = spec.allow_cluster.is_some() || spec.skip_cluster;
    if spec.is_allow_list() && platform == Platform::Kubernetes && !has_chosen {
        filter.rules.insert(0, Rule::allow_cluster(filter.hook));
    }
}

fn add_cluster_rule(filter: &mut Filter, field: &str, action: Action, validator: &mut Validator) {
    validator.require(
        filter.attach != AttachMode::Offload,
        &format!("spec.{field}"),
        &format!("{field} cannot be offloaded: remove it, or use another attach.mode"),
    );
    filter.rules.insert(0, Rule { action, ..Rule::allow_cluster(filter.hook) });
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

fn rule(api_rule: &FilterRule, index: usize, validator: &mut Validator) -> Rule {
    let path = format!("spec.rules[{index}]");
    let FilterRule { name, mode, later_fragments, matches, .. } = api_rule;
    validator.label(name, &format!("{path}.name"));
    check_comment(api_rule.comment.as_deref(), &path, validator);
    matching::reject_empty_fields(&api_rule.empty_fields, &path, validator);
    if later_fragments.is_some() && !matches.has_l4_fields() {
        let message = "laterFragments has no effect in a rule without ports, tcpFlags, icmp, dns, p0f or a payload match from \
             L4 or Payload: remove it";
        validator.reject(format!("{path}.laterFragments"), message);
    }
    Rule {
        name: name.clone(),
        action: admit_action(api_rule, &path, validator),
        mode: policy_mode(mode.unwrap_or_default()),
        sparing: Sparing::Nothing,
        logging: if api_rule.log == Some(false) { Logging::Off } else { Logging::On },
        later_fragments: match api_rule.later_fragments() {
            ApiLater::MatchL3 => LaterFragments::MatchL3,
            ApiLater::NoMatch => LaterFragments::NoMatch,
            ApiLater::Drop => LaterFragments::Drop,
        },
        matches: matching::admit(matches, &format!("{path}.match"), validator),
    }
}

fn check_comment(comment: Option<&str>, path: &str, validator: &mut Validator) {
    if comment.is_some_and(|text| text.chars().count() > MAX_RULE_COMMENT_CHARS) {
        let message = format!("is longer than {MAX_RULE_COMMENT_CHARS} characters: shorten it");
        validator.reject(format!("{path}.comment"), message);
    }
}

/// Returns the rule's action with its settings. If those are missing, it rejects the rule and returns Drop as a placeholder.
fn admit_action(api_rule: &FilterRule, path: &str, validator: &mut Validator) -> Action {
    let &FilterRule { action, ref rate_limit, ref mark, ref redirect, ref shape, .. } = api_rule;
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
    let mut reject_missing = |message| {
        validator.reject(path, message);
        Action::Drop
    };
    match action {
        RuleAction::Drop => Action::Drop,
        RuleAction::Reject => Action::Reject,
        RuleAction::Pass => Action::Pass,
        RuleAction::Next => Action::Next,
        RuleAction::Count => Action::Count,
        RuleAction::Challenge => Action::Challenge,
        RuleAction::RateLimit => match rate_limit {
            Some(rate) => Action::RateLimit(limit::admit(rate, &format!("{path}.rateLimit"), validator)),
            None => reject_missing(
                "action RateLimit requires a rate: add rateLimit with packetsPerSecond or bytesPerSecond, and burst",
            ),
        },
        RuleAction::Mark => match mark {
            Some(mark) => Action::Mark(admit_mark(mark, &format!("{path}.mark"), validator)),
            None => reject_missing("action Mark requires a mark: add mark with value"),
        },
        // Missing settings of these two actions were rejected above.
        RuleAction::Redirect => match redirect {
            Some(redirect) => {
                Action::Redirect(steering::redirect(redirect, &format!("{path}.redirect"), validator))
            }
            None => Action::Drop,
        },
        RuleAction::Shape => match shape {
            Some(shape) => Action::Shape(steering::shape(shape, &format!("{path}.shape"), validator)),
            None => Action::Drop,
        },
    }
}

fn admit_mark(mark: &ApiMark, path: &str, validator: &mut Validator) -> Mark {
    let ApiMark { value, mask } = *mark;
    let mask = mask.unwrap_or(u32::MAX);
    validator.require(
        mask != 0,
        path,
        "mask is 0, so nothing is marked: write the bits to change, or remove mask",
    );
    if value & !mask != 0 {
        let wider_mask = value | mask;
        let message = format!(
            "value {value} has bits outside mask {mask}: write mask {wider_mask}, or value {}",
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
