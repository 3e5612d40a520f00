//! An inverted index from labels to selectors, which avoids testing every selector against every node.

use std::collections::BTreeMap;

use sluice_policy::NodeSelector;

/// Maps labels to the positions of the selectors that may match them.
#[derive(Default)]
pub(crate) struct SelectorIndex<'a> {
    /// Selectors with `matchLabels`, keyed by their first label.
    by_label: BTreeMap<(&'a str, &'a str), Vec<usize>>,
    /// All other selectors, which are candidates for every node.
    others: Vec<usize>,
}

impl<'a> SelectorIndex<'a> {
    /// A `None` selector is a candidate for every node.
    pub fn of(selectors: impl Iterator<Item = Option<&'a NodeSelector>>) -> SelectorIndex<'a> {
        let mut index = SelectorIndex::default();
        for (position, selector) in selectors.enumerate() {
            let positions = match selector.and_then(|selector| selector.match_labels.first_key_value()) {
                Some((key, value)) => index.by_label.entry((key, value)).or_default(),
                None => &mut index.others,
            };
            positions.push(position);
        }
        index
    }

    /// Returns the positions of the selectors that may match `labels`, in ascending order.
    pub fn candidates(&self, labels: &'a BTreeMap<String, String>) -> Vec<usize> {
        let mut positions = self.others.clone();
        for (key, value) in labels {
            if let Some(with_label) = self.by_label.get(&(key.as_str(), value.as_str())) {
                positions.extend(with_label);
            }
        }
        positions.sort_unstable();
        positions
    }
}

#[cfg(test)]
mod tests {
    use sluice_policy::Requirement;

    use super::*;

    #[test]
    fn candidates_include_every_matching_selector_in_order() {
        let labels = |labels: &[(&str, &str)]| -> BTreeMap<String, String> {
            labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        let asks =
            |asked: &[(&str, &str)]| NodeSelector { match_labels: labels(asked), requirements: vec![] };
        let has_rack = NodeSelector {
            requirements: vec![Requirement::Exists { key: "rack".into() }],
            ..NodeSelector::default()
        };
        let selectors = [
            asks(&[("role", "edge"), ("zone", "a")]),
            asks(&[("role", "core")]),
            has_rack,
            asks(&[("zone", "a")]),
        ];
        let index = SelectorIndex::of(selectors.iter().map(Some).chain([None]));
        assert_eq!(index.candidates(&labels(&[("role", "edge"), ("zone", "a")])), [0, 2, 3, 4]);
        assert_eq!(index.candidates(&labels(&[("role", "core"), ("zone", "b")])), [1, 2, 4]);
        assert_eq!(index.candidates(&labels(&[])), [2, 4]);
    }
}
