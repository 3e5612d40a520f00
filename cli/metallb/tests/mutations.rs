//! Converts randomly damaged copies of the sample.

use serde_json::Value;

use crate::{PASSWORD, SAMPLE, try_import};

const WORDS: [&str; 14] = [
    "",
    "null",
    "0",
    "-1",
    "4294967296",
    "[]",
    "{}",
    "true",
    "é",
    r#""\e\n""#,
    "'010'",
    "*a",
    "'::/0'",
    "\n",
];

#[test]
fn damaged_input_gives_readable_output_or_an_error() {
    let mut state = 1_u64;
    let mut random = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    let mut accepted = 0;
    for _ in 0..600 {
        let (before, after) = SAMPLE.split_at(random(SAMPLE.len()));
        let is_word = |char| !" \n,:[]{}".contains(char);
        let word = WORDS[random(WORDS.len())];
        let text = [before.trim_end_matches(is_word), word, after.trim_start_matches(is_word)].concat();
        let messages = match try_import(&text) {
            Ok(import) => {
                accepted += 1;
                let yaml = import.to_yaml().unwrap();
                assert!(!yaml.contains(PASSWORD), "{text}");
                assert_eq!(serde_saphyr::from_str_multiple::<Value, Vec<_>>(&yaml).unwrap(), import.objects);
                import.notes.iter().map(|note| note.to_string().replace("\n  kubectl", "")).collect()
            }
            Err(error) => error.to_string(),
        };
        assert!(!messages.contains(PASSWORD) && !messages.contains(char::is_control), "{messages:?}");
    }
    assert!(accepted > 60, "only {accepted} inputs reached the conversion's end");
}
