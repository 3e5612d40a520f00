//! TODO

pub(crate) mod address_set;
pub(crate) mod conditions;
pub(crate) mod filter;
pub(crate) mod node;
pub(crate) mod uninstalled;
