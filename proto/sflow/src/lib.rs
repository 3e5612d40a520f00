//! Encodes and decodes sFlow version 5 datagrams (<https://sflow.org/sflow_version_5.txt>).
//!
//! Agents use the encoder for both their collectors and the operator. The operator uses the decoder for both its agents and
//! switches. The crate does no I/O.

mod decode;
mod encode;
mod frame;
mod sample;
mod xdr;

pub use decode::{Datagram, decode};
pub use encode::{Encoder, MAX_DATAGRAM};
pub use sample::{CounterSample, DiscardSample, FlowSample, Header, Layer, Output, discard_reason};
pub use xdr::DecodeError;
