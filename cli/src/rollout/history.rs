//! `kubectl sluice rollout history`.

use std::process::ExitCode;

use anyhow::{Context, bail};
use comfy_table::Cell;
use serde_json::{Value, json};
use similar::{ChangeTag, TextDiff};
use sluice_proto::v1::ListRequest;

use super::state::rollout_of;
use crate::args::{Connection, History, Output};
use crate::connect::{answer, connect};
use crate::output::{Head, Tone, print_line, print_structured, print_table, style, table};

/// The number of unchanged lines around each change in a diff.
const CONTEXT_LINES: usize = 3;

struct Version {
    generation: i64,
    active_since: String,
    spec: Value,
}

pub async fn run(connection: &Connection, args: &History) -> anyhow::Result<ExitCode> {
    let mut operator = connect(connection).await?;
    // This fails with a clear message if the filter does not exist or has no rollout.
    rollout_of(&mut operator, &args.filter).await?;
    let request = ListRequest { name: args.filter.clone() };
    let revisions = answer(operator.list_revisions(request).await)?.revisions;
    let parse = |revision: sluice_proto::v1::Revision| {
        let spec =
            serde_json::from_str(&revision.spec).context("the operator's response is not valid JSON")?;
        let active_since = jiff::Timestamp::from_millisecond(revision.at).unwrap_or_default();
        Ok(Version { generation: revision.generation, active_since: format!("{active_since:.0}"), spec })
    };

    let versions: Vec<Version> = revisions.into_iter().map(parse).collect::<anyhow::Result<_>>()?;
    match (args.revision, args.output) {
        (Some(generation), _) => print_changes(&versions, generation)?,
        (None, Output::Json | Output::Yaml) => {
            let revisions: Vec<Value> = versions.iter().map(structured).collect();
            print_structured(&json!({"revisions": revisions}), args.output)?;
        }
        (None, Output::Table | Output::Wide) => print_list(&versions)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn structured(version: &Version) -> Value {
    json!({"generation": version.generation, "at": version.active_since, "spec": version.spec})
}

fn print_list(versions: &[Version]) -> anyhow::Result<()> {
    let mut rows = table(&[Head::Number("GENERATION"), Head::Text("SINCE"), Head::Text("LINES")]);
    let mut before: Option<String> = None;
    for version in versions {
        let spec_text = yaml(&version.spec)?;
        let changed = match &before {
            Some(before) => count_changes(before, &spec_text),
            None => "-".to_owned(),
        };
        rows.add_row([Cell::new(version.generation), Cell::new(&version.active_since), Cell::new(changed)]);
        before = Some(spec_text);
    }
    Ok(print_table(&rows)?)
}

/// Counts the added and removed lines, such as `+3 -1`.
fn count_changes(before: &str, after: &str) -> String {
    let diff = TextDiff::from_lines(before, after);
    let count = |tag| diff.iter_all_changes().filter(|change| change.tag() == tag).count();
    format!("+{} -{}", count(ChangeTag::Insert), count(ChangeTag::Delete))
}

fn print_changes(versions: &[Version], generation: i64) -> anyhow::Result<()> {
    let Some(index) = versions.iter().position(|version| version.generation == generation) else {
        let known: Vec<String> = versions.iter().map(|version| version.generation.to_string()).collect();
        bail!("generation {generation} is not in the history, which has {}", known.join(", "));
    };
    let after = yaml(&versions[index].spec)?;
    // The oldest generation has nothing to be compared with, so it is printed in full.
    if index == 0 {
        return Ok(print_line(after.trim_end())?);
    }

    let before = &versions[index - 1];
    let before_text = yaml(&before.spec)?;
    let diff = TextDiff::from_lines(&before_text, &after);
    let old_heading = format!("generation {}", before.generation);
    let new_heading = format!("generation {generation}");
    let text =
        diff.unified_diff().context_radius(CONTEXT_LINES).header(&old_heading, &new_heading).to_string();
    for line in text.lines() {
        let tone = match line.as_bytes().first() {
            Some(b'+') => Some(Tone::Good),
            Some(b'-') => Some(Tone::Bad),
            _ => None,
        };
        let style = style(tone);
        print_line(format_args!("{style}{line}{style:#}"))?;
    }
    Ok(())
}

fn yaml(spec: &Value) -> anyhow::Result<String> {
    Ok(serde_saphyr::to_string(spec)?)
}
