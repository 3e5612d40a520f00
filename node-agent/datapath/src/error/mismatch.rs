//! Describes the first difference between a plan and the state read back from the kernel.

use std::fmt;

use sluice_plan::Hash;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    Element {
        table: &'static str,
        index: usize,
        actual: String,
        expected: String,
    },
    Length {
        table: &'static str,
        actual: usize,
        expected: usize,
    },
    Constant {
        field: &'static str,
    },
    /// The program uses a map that is neither one of its pinned tables nor a shared map.
    OtherMap {
        id: u32,
    },
    ControlEndpoints,
    Tag {
        actual: String,
        expected: String,
    },
    /// The link does not run the program that was read back.
    OtherProgram {
        actual: u32,
        expected: u32,
    },
    /// The index of this address set holds a different map.
    OtherSet {
        set: String,
    },
    /// All compared bytes are equal, but the hash differs.
    PlanHash {
        actual: Hash,
        expected: Hash,
    },
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mismatch::Element { table, index, actual, expected } => {
                write!(f, "{table}[{index}] is {actual}, the plan has {expected}")
            }
            Mismatch::Length { table, actual, expected } => {
                write!(f, "{table} has {actual} elements, the plan has {expected}")
            }
            Mismatch::Constant { field } => write!(f, "the constant {field} differs from the plan"),
            Mismatch::OtherMap { id } => {
                write!(f, "the program uses map {id}, which is not among the maps that were read back")
            }
            Mismatch::ControlEndpoints => {
                f.write_str("a control endpoint of the plan is missing from the control peers")
            }
            Mismatch::Tag { actual, expected } => {
                write!(f, "the program's tag is {actual}, expected {expected}")
            }
            Mismatch::OtherProgram { actual, expected } => {
                write!(f, "the link runs program {actual}, the plan's is {expected}")
            }
            Mismatch::OtherSet { set } => {
                write!(f, "the slot of the address set {set} holds a different set")
            }
            Mismatch::PlanHash { actual, expected } => {
                write!(f, "the plan's hash is {actual}, expected {expected}")
            }
        }
    }
}
