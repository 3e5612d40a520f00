//! The rules of a filter, which its copies share.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::filter::Rule;

/// A list that is copied only when it is changed. Cloning, comparing and hashing an unchanged filter therefore cost little.
#[derive(Clone, Default)]
pub struct Rules(Arc<Shared>);

#[derive(Clone, Default)]
struct Shared {
    rules: Vec<Rule>,
    encoded: OnceLock<Vec<u8>>,
}

impl Rules {
    /// Returns the encoding by position.
    pub fn encoded(&self) -> &[u8] {
        self.0.encoded.get_or_init(|| sluice_plan::encode(&self.0.rules))
    }
}

impl Deref for Rules {
    type Target = Vec<Rule>;

    fn deref(&self) -> &Vec<Rule> {
        &self.0.rules
    }
}

impl DerefMut for Rules {
    fn deref_mut(&mut self) -> &mut Vec<Rule> {
        let shared = Arc::make_mut(&mut self.0);
        shared.encoded.take();
        &mut shared.rules
    }
}

impl PartialEq for Rules {
    fn eq(&self, other: &Rules) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.rules == other.0.rules
    }
}

impl Eq for Rules {}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.rules.fmt(f)
    }
}

impl From<Vec<Rule>> for Rules {
    fn from(rules: Vec<Rule>) -> Rules {
        Rules(Arc::new(Shared { rules, encoded: OnceLock::new() }))
    }
}

impl FromIterator<Rule> for Rules {
    fn from_iter<I: IntoIterator<Item = Rule>>(rules: I) -> Rules {
        Vec::from_iter(rules).into()
    }
}

impl<'a> IntoIterator for &'a Rules {
    type Item = &'a Rule;
    type IntoIter = std::slice::Iter<'a, Rule>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a mut Rules {
    type Item = &'a mut Rule;
    type IntoIter = std::slice::IterMut<'a, Rule>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl Serialize for Rules {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.rules.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Rules {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Rules, D::Error> {
        Vec::deserialize(deserializer).map(Rules::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Hook;

    #[test]
    fn a_change_renews_the_encoding_and_leaves_the_copies_alone() {
        let original = Rules::from(vec![Rule::allow_cluster(Hook::Xdp)]);
        let encoded = original.encoded().to_vec();
        let mut changed = original.clone();
        changed[0].name = "other".to_owned();
        assert_eq!(changed.encoded(), sluice_plan::encode(&changed));
        assert_ne!(changed, original);
        assert_eq!(original.encoded(), encoded);
    }
}
