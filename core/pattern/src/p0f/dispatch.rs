//! Emits a switch over grouped items.

use std::collections::BTreeMap;

use sluice_plan::match_program::{Builder, Label, Var};

/// Emits a switch on `value` with a case for each key of `items`. `arm` emits a case, which must not fall through.
pub(super) fn dispatch<T>(
    code: &mut Builder,
    value: Var,
    items: impl IntoIterator<Item = (u64, T)>,
    default: Label,
    mut arm: impl FnMut(&mut Builder, u64, &[T]),
) {
    let mut groups: BTreeMap<u64, Vec<T>> = BTreeMap::new();
    items.into_iter().for_each(|(key, item)| groups.entry(key).or_default().push(item));
    let cases: Vec<(u64, Label)> = groups.keys().map(|key| (*key, code.label())).collect();
    code.switch(value, &cases, default);
    for ((key, label), group) in cases.into_iter().zip(groups.values()) {
        code.bind(label);
        arm(code, key, group);
    }
}
