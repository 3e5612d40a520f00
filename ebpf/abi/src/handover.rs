//! The word that the generated fast path hands to the compiled pipeline with each packet that it does not finish.
//!
//! A value up to [`END`] is the entry at which the classifier resumes. The fast path has already counted and charged the packet at
//! all earlier entries. A test run has no such effects in the fast path, so the classifier starts at 0 for it.

/// The filters have passed the packet, and the fast path has counted their decision.
pub const END: u32 = u16::MAX as u32;
/// Set for a test run that the fast path would have decided. The other bits are the index of the counter that it would have used.
pub const DECIDED: u32 = 1 << 31;
/// A test run that the fast path would have passed without a matching rule.
pub const NO_RULE: u32 = u32::MAX;
