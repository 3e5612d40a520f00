//! Assembles the fixed corpus of named test frames.

use super::named::{Corpus, Named};
use super::{failsafe, fragments, ipv4, ipv6, layer4, link, malformed, network, patterns, services};

pub fn corpus() -> Vec<Named> {
    let mut corpus = Corpus::default();
    link::add(&mut corpus);
    ipv4::add(&mut corpus);
    ipv6::add(&mut corpus);
    fragments::add(&mut corpus);
    network::add(&mut corpus);
    layer4::add(&mut corpus);
    malformed::add(&mut corpus);
    failsafe::add(&mut corpus);
    services::add(&mut corpus);
    patterns::add(&mut corpus);
    corpus.into_frames()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn corpus_has_at_least_200_untruncated_frames() {
        let frames = corpus();
        let cut = frames.iter().filter(|named| named.name.contains(" cut to ")).count();
        assert!(frames.len() - cut >= 200, "{} of which {cut} are cut", frames.len());
    }

    #[test]
    fn no_two_frames_are_equal() {
        let frames = corpus();
        let mut seen = BTreeMap::new();
        let again: Vec<_> = frames
            .iter()
            .filter_map(|Named { name, frame }| Some((name, seen.insert(frame, name)?)))
            .collect();
        assert!(again.is_empty(), "{again:#?}");
    }
}
