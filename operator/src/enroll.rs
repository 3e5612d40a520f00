//! Validates the tokens that agents exchange for a client certificate: join tokens and ServiceAccount tokens.

pub mod join_token;
pub mod token_review;
