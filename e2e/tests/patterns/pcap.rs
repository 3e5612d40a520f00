//! Compares `pcap` matches with tcpdump: the translated program in user space, the interpreter and the kernel.
//!
//! With SLUICE_CAPTURES=DIR, the frames come from the captures in that directory.

mod expressions;
mod frames;
mod tcpdump;

use std::ops::RangeInclusive;

use serde_json::json;
use sluice_plan::match_program::{Layers, MAX_SIZE, Program};

use super::harness::Matcher;

const RULES_PER_LOAD: usize = 60;
/// The frame lengths that the kernel's test run accepts.
const KERNEL_LENGTHS: RangeInclusive<usize> = 14..=3000;

struct Case {
    expression: String,
    program: Program,
    /// Whether tcpdump selects each frame.
    expected: Vec<bool>,
}

/// Also checks that Sluice and tcpdump reject the same generated expressions.
fn cases(frames: &[Vec<u8>]) -> Vec<Case> {
    let capture = tcpdump::Capture::new(frames);
    let case =
        |expression: String| match (sluice_admit::pcap::compile(&expression), capture.select(&expression)) {
            (Ok(filter), Ok(expected)) => {
                let program = sluice_pattern::classic::translate(&filter.instructions).expect(&expression);
                Some(Case { expression, program, expected })
            }
            (Err(_), Err(_)) if !expressions::written().contains(&expression) => None,
            (ours, theirs) => {
                panic!("`{expression}`: Sluice says {:?}, and tcpdump says {:?}", ours.err(), theirs.err())
            }
        };
    expressions::all().into_iter().filter_map(case).collect()
}

fn compare_in_kernel(cases: &[Case], frames: &[Vec<u8>]) {
    let matcher =
        Matcher::new(&cases.iter().map(|case| json!({"pcap": case.expression})).collect::<Vec<_>>());
    let mut compared = 0;
    for (number, frame) in
        frames.iter().enumerate().filter(|(_, frame)| KERNEL_LENGTHS.contains(&frame.len()))
    {
        let Some(matching) = matcher.matching(frame) else { continue };
        for (case, is_match) in cases.iter().zip(matching) {
            assert_eq!(is_match, case.expected[number], "`{}` on {}", case.expression, hex::encode(frame));
        }
        compared += 1;
    }
    println!("{} expressions in the kernel on {compared} frames", cases.len());
    assert!(compared > frames.len() / 2, "only {compared} frames reached the rules");
}

mod slow {
    use super::*;

    #[test]
    fn expressions_select_the_same_frames_as_in_tcpdump() {
        let captures = std::env::var_os("SLUICE_CAPTURES");
        let frames =
            captures.as_ref().map_or_else(frames::generated, |folder| frames::captured(folder.as_ref()));
        let cases = cases(&frames);
        let selective = cases
            .iter()
            .filter(|case| case.expected.contains(&true) && case.expected.contains(&false))
            .count();
        println!(
            "{} expressions on {} frames; {selective} select some frames but not all",
            cases.len(),
            frames.len()
        );
        assert!(cases.len() >= 500);
        assert!(
            captures.is_some() || selective >= 400,
            "the generated frames do not exercise the expressions"
        );

        for Case { expression, program, expected } in &cases {
            for (frame, expected) in frames.iter().zip(expected) {
                let result = program.run(frame, Layers::default());
                assert_eq!(
                    result,
                    u64::from(*expected),
                    "translation of `{expression}` on {}",
                    hex::encode(frame)
                );
            }
        }
        let mut rest = &cases[..];
        while !rest.is_empty() {
            let mut size = 0;
            let fits = |case: &&Case| {
                size += case.program.size();
                size <= MAX_SIZE
            };
            let (batch, later) = rest.split_at(rest.iter().take(RULES_PER_LOAD).take_while(fits).count());
            compare_in_kernel(batch, &frames);
            rest = later;
        }
    }
}
