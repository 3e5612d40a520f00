//! Reads and validates a test file.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sluice_crds::{printable, unknown_fields_of};
use sluice_source::yaml::YamlFile;

use crate::args::{Hook, NodeArgs};
use crate::evaluate::Decision;
use crate::policies::read_text;

/// The contents of a test file.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Tests {
    tests: Vec<Case>,
}

/// One packet and its expected result.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
pub struct Case {
    pub name: String,
    /// A packet description. A test has either this or `pcap`.
    #[serde(default)]
    pub packet: Option<String>,
    #[serde(default)]
    pub pcap: Option<Pcap>,
    /// Only policies that select this interface. The default is all.
    #[serde(default)]
    pub interface: Option<String>,
    /// Only filters at this hook. The default is Xdp.
    #[serde(default)]
    #[schemars(with = "String")]
    pub hook: Hook,
    /// The receive queue. The default is 0.
    #[serde(default)]
    pub queue: u16,
    /// Only policies that select a node with these labels. The default is all.
    #[serde(default)]
    #[schemars(with = "serde_json::Value")]
    pub node_labels: Option<BTreeMap<String, String>>,
    /// Addresses of the node, to which the failsafe ports apply. The default is the packet's.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub node_addresses: Vec<IpAddr>,
    pub expect: Expect,
}

/// A packet of a capture.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Pcap {
    pub file: PathBuf,
    /// The packet's number, starting at 1.
    pub packet: NonZeroU64,
}

/// The expected result. Omitted fields are not checked.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Expect {
    #[serde(default)]
    pub verdict: Option<String>,
    #[serde(default)]
    pub policy: Option<String>,
    #[serde(default)]
    pub rule: Option<String>,
    #[serde(default)]
    pub stage: Option<String>,
    #[serde(default)]
    pub mode: Option<String>,
}

/// The actual result.
#[derive(Clone, Debug, Serialize)]
pub struct Actual {
    verdict: &'static str,
    policy: Option<String>,
    rule: Option<String>,
    stage: &'static str,
    mode: Option<&'static str>,
    #[serde(skip)]
    pub description: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub field: &'static str,
    pub expected: String,
    pub found: Option<String>,
}

/// # Errors
/// The file is unreadable or invalid, or has no tests.
pub fn read(path: &Path) -> anyhow::Result<Vec<Case>> {
    let (name, text) = read_text(path)?;
    let file = YamlFile::new(&name, &text);
    let value: serde_json::Value = file.parse().map_err(|problem| anyhow!("{problem}"))?;
    let unknown = unknown_fields_of(&value, schemars::schema_for!(Tests).as_value());
    reject(
        &file,
        unknown.iter().map(|field| (field.path.clone(), format!("no such field: {}", field.advice()))),
    )?;
    // Parsing the text again gives type errors a line and a column.
    let Tests { tests } = file.parse().map_err(|problem| anyhow!("{problem}"))?;
    reject(&file, tests.iter().enumerate().flat_map(|(index, case)| case.problems(index)))?;
    ensure!(!tests.is_empty(), "{}: no tests found", name.display());
    Ok(tests)
}

/// Fails if there are problems, each of which is a field path and a message.
fn reject(file: &Arc<YamlFile>, problems: impl Iterator<Item = (String, String)>) -> anyhow::Result<()> {
    let line = |(path, message): (String, String)| {
        printable(&format!("{}: {path}: {message}", file.place(&path))).into_owned()
    };
    let lines: Vec<String> = problems.map(line).collect();
    ensure!(lines.is_empty(), "{}", lines.join("\n"));
    Ok(())
}

const VERDICTS: [&str; 5] = ["Pass", "Drop", "Reject", "Tx", "Redirect"];
const STAGES: [&str; 5] = ["Failsafe", "Filter", "LoadBalancer", "Default", "Malformed"];
const MODES: [&str; 2] = ["Enforce", "Audit"];

impl Case {
    pub fn place(&self) -> NodeArgs {
        NodeArgs {
            interface: self.interface.clone(),
            node_labels: self.node_labels.clone().map(|labels| labels.into_iter().collect()),
            node_address: self.node_addresses.clone(),
            hook: self.hook,
            queue: self.queue,
        }
    }

    fn problems(&self, index: usize) -> Vec<(String, String)> {
        let Expect { verdict, policy, rule, stage, mode } = &self.expect;
        let mut problems = Vec::new();
        let mut add_problem =
            |path: &str, message: String| problems.push((format!("tests[{index}]{path}"), message));
        if self.packet.is_some() == self.pcap.is_some() {
            add_problem("", "must have exactly one packet: write either packet or pcap".to_owned());
        }

        if [verdict, policy, rule, stage, mode].iter().all(|field| field.is_none()) {
            add_problem(
                ".expect",
                "has no expectations: write verdict, policy, rule, stage or mode".to_owned(),
            );
        }

        for (name, value, allowed) in
            [("verdict", verdict, &VERDICTS[..]), ("stage", stage, &STAGES), ("mode", mode, &MODES)]
        {
            if let Some(value) = value.as_deref()
                && !allowed.contains(&value)
            {
                let path = format!(".expect.{name}");
                add_problem(&path, format!("\"{value}\" is not a valid value: write {}", allowed.join(", ")));
            }
        }
        problems
    }
}

impl Expect {
    pub fn differences(&self, actual: &Actual) -> Vec<Difference> {
        let Expect { verdict, policy, rule, stage, mode } = self;
        let fields = [
            ("verdict", verdict, Some(actual.verdict)),
            ("policy", policy, actual.policy.as_deref()),
            ("rule", rule, actual.rule.as_deref()),
            ("stage", stage, Some(actual.stage)),
            ("mode", mode, actual.mode),
        ];
        let mut differences = Vec::new();
        for (field, expected, actual) in fields {
            if let Some(expected) = expected
                && actual != Some(expected.as_str())
            {
                differences.push(Difference {
                    field,
                    expected: expected.clone(),
                    found: actual.map(str::to_owned),
                });
            }
        }
        differences
    }
}

impl Actual {
    pub fn of(decision: &Decision) -> Actual {
        let Decision { verdict, stage, policy, rule, mode, .. } = decision.clone();
        Actual { verdict, policy, rule, stage, mode, description: decision.describe() }
    }
}
