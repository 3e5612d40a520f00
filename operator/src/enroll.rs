//! TODO

pub mod join_token;
pub mod token_review;
