//! Compiles all signatures of a node into one program.
//!
//! The program collects the facts of the fixed headers, identifies the option layout, and compares only the signatures that
//! have this layout. Most layouts fix the position of every option and are [templates](super::template). For the others, the
//! program [walks](super::walk) through the options.

use std::collections::BTreeMap;

use sluice_plan::match_program::{Builder, Program};
use sluice_policy::pattern::{P0fLayout, P0fQuirk, P0fSignature};

use super::signatures::Signatures;
use super::template::{self, Template};
use super::{headers, walk};
use crate::MAX_MATCHES;

/// Returns a program whose result has bit `i` set if a signature of `matches[i]` matches. It must run only on TCP.
///
/// # Panics
/// If there are more than [`MAX_MATCHES`] matches.
pub fn compile(matches: &[&[P0fSignature]]) -> Program {
    assert!(matches.len() <= MAX_MATCHES, "the result has a bit for each match");
    let mut groups: BTreeMap<(&P0fLayout, bool), Signatures> = BTreeMap::new();
    for (index, signatures) in matches.iter().enumerate() {
        for signature in *signatures {
            let needs_walk =
                signature.quirks.contains(&P0fQuirk::BadOptions) || !Template::fits(&signature.layout);
            groups.entry((&signature.layout, needs_walk)).or_default().add(signature, 1 << index);
        }
    }
    let mut templates = Vec::new();
    let mut walked = Vec::new();
    for (&(layout, needs_walk), signatures) in &groups {
        if needs_walk {
            walked.push((layout, signatures));
        } else {
            templates.push(Template::new(layout, signatures));
        }
    }

    let mut code = Builder::default();
    let no_template = code.label();
    let miss = code.label();
    headers::read(&mut code, miss);
    template::emit(&mut code, &templates, no_template);
    code.bind(no_template);
    if !walked.is_empty() {
        walk::emit(&mut code, &walked, miss);
    }
    code.bind(miss);
    code.exit(0);
    code.finish()
}
