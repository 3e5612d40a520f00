//! Rejects expressions that libpcap must not see, or that its optimizer would take too long for.

use sluice_pattern::PatternError;

use crate::pcap::tokens;

/// The maximum length of an expression, in characters.
pub const MAX_LENGTH: usize = 2048;
/// The maximum depth of parentheses and brackets.
pub const MAX_DEPTH: usize = 32;
/// The maximum number of instructions before optimization. It admits 48 `port` terms or 100 IPv4 `host` terms.
pub const MAX_INSTRUCTIONS: usize = 3072;

pub fn check_text(expression: &str) -> Result<(), PatternError> {
    let error = |offset, message: String| Err(PatternError::at(expression, offset, message));
    if let Some((offset, _)) = expression.char_indices().nth(MAX_LENGTH) {
        return error(
            offset,
            format!("the expression has more than {MAX_LENGTH} characters; split it into several rules"),
        );
    }
    let is_illegal = |character: char| !character.is_ascii_graphic() && !" \t\r\n".contains(character);
    if let Some((offset, character)) = expression.char_indices().find(|(_, character)| is_illegal(*character))
    {
        return error(offset, format!("the character {character:?} is not allowed; use printable ASCII"));
    }
    if expression.trim().is_empty() {
        return error(
            0,
            "the expression is empty; write one such as `udp src port 123`, or remove the field".into(),
        );
    }
    check_tokens(expression)
}

/// Rejects deep nesting, and the keywords that are no property of a frame.
fn check_tokens(expression: &str) -> Result<(), PatternError> {
    let mut depth = 0_usize;
    for token in tokens::split(expression) {
        let problem = match token.text {
            "(" | "[" if depth == MAX_DEPTH => {
                format!("the expression is nested more than {MAX_DEPTH} levels deep; remove some parentheses")
            }
            "(" | "[" => {
                depth += 1;
                continue;
            }
            ")" | "]" => {
                depth = depth.saturating_sub(1);
                continue;
            }
            word @ ("inbound" | "outbound") => {
                format!("`{word}` is not a property of the frame; remove it, and choose the direction with spec.attach.hook")
            }
            "ifindex" => {
                "`ifindex` is not a property of the frame; remove it, and choose the interfaces with spec.interfaces".into()
            }
            _ => continue,
        };
        return Err(PatternError::at(expression, token.start, problem));
    }
    Ok(())
}

pub fn check_size(expression: &str, instructions: usize) -> Result<(), PatternError> {
    if instructions <= MAX_INSTRUCTIONS {
        return Ok(());
    }
    let message = format!(
        "the expression needs {instructions} instructions before optimization, and the limit is {MAX_INSTRUCTIONS}; \
         move lists of addresses and ports to the rule's other fields, or split it into several rules"
    );
    Err(PatternError::at(expression, 0, message))
}
