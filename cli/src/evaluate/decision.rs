//! One packet's verdict and its cause, as the commands print them.

use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Pass, Drop, Reject, Tx, Redirect or Aborted.
    pub verdict: &'static str,
    /// Failsafe, Filter, LoadBalancer, Default, Malformed or Established.
    pub stage: &'static str,
    pub policy: Option<String>,
    /// None for a default action, a filter's other settings and balancers.
    pub rule: Option<String>,
    /// Enforce or Audit, or `None` if no policy decided.
    pub mode: Option<&'static str>,
    pub backend: Option<String>,
    /// The first audited Drop, if another entry decided.
    pub would_drop: Option<WouldDrop>,
    /// The capture lacks a part of the headers.
    pub guess: bool,
}

/// A line of JSON output, with the fields in output order.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Line<'a> {
    packet: u64,
    verdict: &'static str,
    policy: Option<&'a str>,
    rule: Option<&'a str>,
    stage: &'static str,
    mode: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backend: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    would_drop: Option<&'a WouldDrop>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    guess: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WouldDrop {
    pub policy: String,
    /// `None` for the default action.
    pub rule: Option<String>,
}

/// A filter's entry: its policy, its rule and the stage that it stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decider {
    pub policy: String,
    pub rule: Option<String>,
    pub stage: &'static str,
}

impl Decision {
    /// Combines the entry that decided with the first Drop in Audit mode that matched.
    ///
    /// If only an audited Drop matched, the decision names it, because the user is looking for that rule.
    pub fn of_filters(
        verdict: &'static str,
        decided: Option<Decider>,
        audited: Option<Decider>,
        malformed: bool,
    ) -> Decision {
        match (decided, audited) {
            (Some(decided), audited) => Decision {
                verdict,
                stage: decided.stage,
                policy: Some(decided.policy),
                rule: decided.rule,
                mode: Some("Enforce"),
                would_drop: audited.map(|audited| WouldDrop { policy: audited.policy, rule: audited.rule }),
                ..Decision::default()
            },
            (None, Some(audited)) => Decision {
                verdict,
                stage: audited.stage,
                policy: Some(audited.policy),
                rule: audited.rule,
                mode: Some("Audit"),
                ..Decision::default()
            },
            (None, None) => Decision {
                verdict,
                stage: if malformed { "Malformed" } else { "Default" },
                ..Decision::default()
            },
        }
    }

    pub fn of_failsafe(audited: Option<Decider>) -> Decision {
        let would_drop = audited.map(|audited| WouldDrop { policy: audited.policy, rule: audited.rule });
        Decision { verdict: "Pass", stage: "Failsafe", would_drop, ..Decision::default() }
    }

    /// Returns the JSON line for the packet with this number.
    pub fn line(&self, packet: u64) -> Line<'_> {
        Line {
            packet,
            verdict: self.verdict,
            policy: self.policy.as_deref(),
            rule: self.rule.as_deref(),
            stage: self.stage,
            mode: self.mode,
            backend: self.backend.as_deref(),
            would_drop: self.would_drop.as_ref(),
            guess: self.guess,
        }
    }

    /// Describes the verdict and its cause.
    pub fn describe(&self) -> String {
        let Decision { verdict, stage, .. } = self;
        let policy = self.policy.as_deref().unwrap_or_default();

        let is_audit = self.mode == Some("Audit");
        let cause = match (*stage, &self.rule) {
            (_, Some(rule)) if is_audit => format!("rule {rule} of {policy} would drop it (Audit mode)"),
            (_, None) if is_audit => format!("{policy} would drop it (Audit mode)"),
            (_, Some(rule)) => format!("rule {rule} of {policy}"),
            ("Default", None) if policy.is_empty() => "no rule matched".to_owned(),
            ("Default", None) => format!("the default action of {policy}"),
            ("Malformed", None) if policy.is_empty() && *verdict == "Drop" => {
                "before every rule: headers that would evade the rules".to_owned()
            }
            ("Malformed", None) if policy.is_empty() => "no rule matched; a header is malformed".to_owned(),
            ("Malformed", None) => format!("the malformed setting of {policy}"),
            ("Established", None) => format!("allowEstablished of {policy}"),
            ("LoadBalancer", None) => format!("load balancer {policy}"),
            _ => "the failsafe".to_owned(),
        };
        self.describe_with(&cause)
    }

    pub fn describe_with(&self, cause: &str) -> String {
        let verdict = self.verdict;
        let note = self.note();
        if note.is_empty() { format!("{verdict}: {cause}") } else { format!("{verdict}: {cause} ({note})") }
    }

    /// Returns the details that have no table column of their own.
    pub fn note(&self) -> String {
        let mut details = Vec::new();
        if let Some(backend) = &self.backend {
            details.push(format!("to {backend}"));
        }
        if let Some(WouldDrop { policy, rule }) = &self.would_drop {
            let rule = rule.as_deref().unwrap_or("its default");
            details.push(format!("{policy} would drop it by {rule}"));
        }
        if self.guess {
            details.push("a guess: headers truncated".to_owned());
        }
        details.join("; ")
    }
}
