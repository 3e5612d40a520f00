//! `kubectl sluice explain`: shows the rules that are evaluated for a packet, and which of their fields match.

mod format;
mod line;

use anyhow::{Context, anyhow};
use sluice_crds::printable;
use sluice_interpret::Considered;
use sluice_interpret::packet::Packet;

use crate::args::{Explain, LineOutput};
use crate::evaluate::{self, Explanation, Interpreter};
use crate::output::{Tone, print_json_line, print_line, style};
use crate::packet;
use crate::pcap::{self, Frame};
use crate::policies::RuleComments;
use line::Line;

pub fn run(args: &Explain) -> anyhow::Result<()> {
    let policies = evaluate::read_for(&args.policies, &args.place)?;
    let interpreter = Interpreter::new(&policies, &args.place);
    let comments = &policies.comments;
    if let Some(description) = &args.description {
        let frame = packet::frame(description).map_err(|error| anyhow!("packet: {}", printable(&error)))?;
        let packet_number = 1;
        return explain(&interpreter, comments, args.output, packet_number, &Frame::whole(frame));
    }
    let path = args.pcap.as_ref().expect("clap requires a description or a capture");
    let mut frames = pcap::open(path)?;
    if let Some(wanted) = args.packet.map(u64::from) {
        return explain(&interpreter, comments, args.output, wanted, &frames.find(wanted)?);
    }
    while let Some((number, frame)) = frames.next_numbered().with_context(|| path.display().to_string())? {
        explain(&interpreter, comments, args.output, number, &frame)?;
    }
    Ok(())
}

/// Prints the explanation of one frame. Without `--node-address`, the failsafe assumes that the packet is for the node itself.
fn explain(
    interpreter: &Interpreter,
    comments: &RuleComments,
    output: LineOutput,
    number: u64,
    frame: &Frame,
) -> anyhow::Result<()> {
    let packet = interpreter.parse(&frame.bytes);
    let mut explanation = interpreter.explain(&frame.bytes);
    explanation.decision.guess = frame.is_cut(interpreter.reads_to(&packet));
    match output {
        LineOutput::Json => print_json_line(&Line::new(number, &packet, &explanation, comments))?,
        LineOutput::Table => print(number, &packet, &explanation, comments)?,
    }
    Ok(())
}

fn print(
    number: u64,
    packet: &Packet,
    explanation: &Explanation,
    comments: &RuleComments,
) -> std::io::Result<()> {
    if number > 1 {
        print_line("")?;
    }
    print_line(format::packet(packet))?;
    for considered in &explanation.considered {
        print_rule(considered, comments.of(considered), packet)?;
    }

    if let Some(balanced) = &explanation.balanced {
        let balancer = explanation.decision.policy.as_deref().unwrap_or_default();
        print_line(format_args!("\nload balancer {}:", printable(balancer)))?;
        for reason in &balanced.reasons {
            print_line(format_args!("  {}", printable(reason)))?;
        }
    }

    let tone = if matches!(explanation.decision.verdict, "Drop" | "Reject") { Tone::Bad } else { Tone::Good };
    let style = style(Some(tone));
    let conclusion = match explanation.failsafe_reason {
        Some(reason) => explanation
            .decision
            .describe_with(&format!("the failsafe passes {}", format::failsafe_reason(reason))),
        None => explanation.decision.describe(),
    };
    print_line(format_args!("\n{style}{}{style:#}", printable(&conclusion)))
}

/// Prints whether the rule matches, and a line for each of its fields.
fn print_rule(considered: &Considered, comment: Option<&str>, packet: &Packet) -> std::io::Result<()> {
    let filter = printable(&considered.filter.object.name);
    let rule = considered.rule;
    print_line(format_args!("\n{filter}: {} {}", rule.name, format::result(considered, packet)))?;
    if let Some(comment) = comment {
        print_line(format_args!("  # {}", printable(comment)))?;
    }
    for checked in &considered.checked {
        let (answer, tone) = if checked.fits { ("yes", Tone::Good) } else { ("no", Tone::Bad) };
        let style = style(Some(tone));
        let field = format::field(checked.field);
        let actual = format::packet_value(checked.field, rule, packet);
        let wanted = format::wanted(checked.field, rule, packet).join(", ");
        let wanted = printable(&wanted);
        print_line(format_args!("  {style}{answer:<3}{style:#}  {field}: {actual}; wanted: {wanted}"))?;
    }
    Ok(())
}
