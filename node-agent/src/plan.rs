//! TODO

pub mod commit_confirm;
pub mod persisted;
pub mod schedule;
pub mod sets;
