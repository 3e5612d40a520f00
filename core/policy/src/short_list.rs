//! Names the first items of a list in a message, and counts the others.

use std::fmt::Display;

/// Returns a text such as `a, b and 3 more`.
pub fn short_list(items: impl IntoIterator<Item: Display>, max_named: usize, separator: &str) -> String {
    let mut items = items.into_iter();
    let names: Vec<String> = items.by_ref().take(max_named).map(|item| item.to_string()).collect();
    let named = names.join(separator);
    match items.count() {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_items_beyond_the_limit_are_counted() {
        for (length, expected) in
            [(0, ""), (1, "1"), (2, "1, 2"), (3, "1, 2 and 1 more"), (9, "1, 2 and 7 more")]
        {
            assert_eq!(short_list(1..=length, 2, ", "), expected);
        }
    }
}
