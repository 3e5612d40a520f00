//! Join tokens of directory mode. A token is `NODE.HEX`. HEX holds the expiry (8 bytes of Unix seconds, big-endian), a number
//! (16 bytes), and an HMAC-SHA256 over both and the node's name (32 bytes). The number consists of the time of issue, in the form
//! of the expiry, and 8 random bytes.
//!
//! To prevent reuse, the caller must remember a token's number until it expires.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::hmac;

use crate::{NodeName, PkiError};

/// The length of the expiry and the number.
const HEAD_BYTES: usize = 8 + 16;
/// A time of issue above this, five centuries ahead, is the start of a wholly random number.
const MAX_ISSUE_SECONDS: u64 = 1 << 34;

/// Makes and checks tokens with one secret key.
#[derive(Clone)]
pub struct Tokens(hmac::Key);

/// The contents of an authentic token that has not expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinTokenClaims {
    /// The node that may join.
    pub node: NodeName,
    /// Identifies the token.
    pub number: [u8; 16],
    /// The time of issue in Unix seconds, or 0 if the token does not have it.
    pub issued: u64,
    pub until: SystemTime,
}

impl Tokens {
    /// The default lifetime, which is enough to copy a token to a node.
    pub const VALIDITY: Duration = Duration::from_mins(15);

    pub fn new(key: &[u8; 32]) -> Tokens {
        Tokens(hmac::Key::new(hmac::HMAC_SHA256, key))
    }

    /// Creates a token that is issued now and expires at `until`.
    pub fn token(&self, node: &NodeName, until: SystemTime) -> String {
        self.token_issued_at(node, unix_seconds(SystemTime::now()), until)
    }

    /// Like [`Tokens::token`], with the time of issue in Unix seconds.
    pub fn token_issued_at(&self, node: &NodeName, issued: u64, until: SystemTime) -> String {
        let head = [unix_seconds(until), issued, rand::random()].map(u64::to_be_bytes).concat();
        let tag = hmac::sign(&self.0, &signed(&head, node));
        format!("{node}.{}{}", hex::encode(head), hex::encode(tag))
    }

    /// Verifies the token. The HMAC comparison takes constant time.
    pub fn check(&self, token: &str, now: SystemTime) -> Result<JoinTokenClaims, PkiError> {
        let (node, rest) = split(token).ok_or(PkiError::Token)?;
        let node = NodeName::parse(node).map_err(|_| PkiError::Token)?;
        let rest = hex::decode(rest).map_err(|_| PkiError::Token)?;
        let (head, tag) = rest.split_at_checked(HEAD_BYTES).ok_or(PkiError::Token)?;
        hmac::verify(&self.0, &signed(head, &node), tag).map_err(|_| PkiError::Token)?;
        let (until, number) = head.split_first_chunk().ok_or(PkiError::Token)?;
        let until = Duration::from_secs(u64::from_be_bytes(*until));
        let issued = u64::from_be_bytes(*number.first_chunk().ok_or(PkiError::Token)?);
        let issued = if issued <= MAX_ISSUE_SECONDS { issued } else { 0 };
        let number = number.try_into().map_err(|_| PkiError::Token)?;
        let until = UNIX_EPOCH.checked_add(until).ok_or(PkiError::Token)?;
        if until <= now {
            return Err(PkiError::TokenExpired { node: node.to_string() });
        }
        Ok(JoinTokenClaims { node, number, issued, until })
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tokens(…)")
    }
}

/// Returns the unverified node name in a token. Use it only in messages.
pub fn node_claimed_by(token: &str) -> Option<&str> {
    split(token).map(|(node, _)| node)
}

fn unix_seconds(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Splits at the last dot, because a node's name may contain dots.
fn split(token: &str) -> Option<(&str, &str)> {
    token.trim().rsplit_once('.')
}

/// Returns the bytes that the HMAC covers. The head has a fixed length, so the boundary between it and the name is unambiguous.
fn signed(head: &[u8], node: &NodeName) -> Vec<u8> {
    [head, node.as_str().as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn a_token_admits_only_its_node() {
        let tokens = Tokens::new(&[7; 32]);
        let node = NodeName::parse("edge.eu-1").unwrap();
        let token = tokens.token(&node, at(1000));
        let claims = tokens.check(&token, at(999)).unwrap();
        assert_eq!((&claims.node, claims.until), (&node, at(1000)));
        assert_eq!(tokens.check(&format!(" {token}\n"), at(0)).unwrap(), claims, "read from a file");
        let (_, rest) = token.rsplit_once('.').unwrap();
        let flipped = |index: usize| {
            let mut hex: Vec<char> = rest.chars().collect();
            hex[index] = if hex[index] == '0' { '1' } else { '0' };
            format!("edge.eu-1.{}", hex.into_iter().collect::<String>())
        };
        let every_digit: Vec<String> = (0..rest.len()).map(flipped).collect();
        let others = ["", "edge.eu-1", "edge.eu-1.", &format!("edge.eu-2.{rest}"), &token[..token.len() - 2]];
        for forged in every_digit.iter().map(String::as_str).chain(others) {
            assert_matches!(tokens.check(forged, at(0)), Err(PkiError::Token), "{forged}");
        }
        assert!(Tokens::new(&[8; 32]).check(&token, at(0)).is_err(), "another operator's key");
    }

    #[test]
    fn a_random_number_is_no_time_of_issue() {
        let tokens = Tokens::new(&[7; 32]);
        let node = NodeName::parse("edge-1").unwrap();
        for (written, read) in [(100, 100), (0x9e37_79b9_7f4a_7c15, 0)] {
            let token = tokens.token_issued_at(&node, written, at(1000));
            assert_eq!(tokens.check(&token, at(0)).unwrap().issued, read);
        }
    }

    #[test]
    fn tokens_expire_and_are_unique() {
        let tokens = Tokens::new(&[7; 32]);
        let node = NodeName::parse("edge-1").unwrap();
        let token = tokens.token(&node, at(1000));
        assert_matches!(tokens.check(&token, at(1000)), Err(PkiError::TokenExpired { .. }));
        let other = tokens.token(&node, at(1000));
        let number = |token: &str| tokens.check(token, at(0)).unwrap().number;
        assert_ne!(number(&token), number(&other));
    }
}
