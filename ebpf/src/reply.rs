//! The parts that all replies to packets share: challenges, truncated DNS answers and rejections.

pub mod headers;
pub mod limits;
