//! Outcome of a packet, in a form common to the kernel program and the interpreter.

use sluice_datapath::test_run::XdpAction;
use sluice_interpret::{DecidedBy, Outcome, Rejection, Stage, Verdict};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub verdict: XdpAction,
    pub rejection: Option<Rejection>,
    pub stage: Stage,
    /// `metadata.uid` of the policy that decided. `None` where a balancer forwarded nothing: the kernel traces no balancer then.
    pub policy: Option<String>,
    pub rule: Option<String>,
    /// Policy and name of the first audited Drop.
    pub audited: Option<(String, String)>,
    pub malformed: bool,
    /// Value and mask.
    pub mark: (u32, u32),
}

impl Observed {
    pub fn by_interpreter(outcome: &Outcome) -> Observed {
        let is_untraced = outcome.stage == Stage::LoadBalancer && outcome.backends.is_empty();
        Observed {
            verdict: match outcome.verdict {
                Verdict::Pass => XdpAction::Pass,
                Verdict::Drop => XdpAction::Drop,
                Verdict::Tx => XdpAction::Tx,
                Verdict::Redirect => XdpAction::Redirect,
            },
            rejection: outcome.rejection,
            stage: outcome.stage,
            policy: outcome.policy.filter(|_| !is_untraced).map(|policy| policy.uid.clone()),
            rule: outcome.rule.map(str::to_owned),
            audited: outcome.audited.map(|DecidedBy { policy, name }| (policy.uid.clone(), name.to_owned())),
            malformed: outcome.malformed,
            mark: (outcome.mark.value, outcome.mark.mask),
        }
    }
}
