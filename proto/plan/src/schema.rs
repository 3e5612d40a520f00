//! The encodings of a plan. The operator writes only the newest.
//!
//! The others occur in stored plans. A signature covers a plan's bytes, so an agent cannot convert its plan to the newest encoding.

use std::fmt;

use crate::encoding::{DecodeError, Hash, decode, encode};
use crate::section::EncodedSections;
use crate::{Balancers, ControlEndpoint, Failsafe, FailsafeEntry, Filters, MITIGATION_KIND, NodePlan};

/// The number of an encoding. Fields are encoded by position, so the bytes do not tell which one it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Schema {
    /// The body alone.
    V2 = 2,
    /// Adds [`NodePlan::confirm_ms`].
    V3 = 3,
    /// Adds a list of [sections](crate::Section).
    #[default]
    V4 = 4,
}

impl Schema {
    /// Newest first.
    pub const ALL: [Schema; 3] = [Schema::V4, Schema::V3, Schema::V2];
    pub const NEWEST: Schema = Schema::ALL[0];
    /// The schema of committed plans that have none recorded.
    pub const IMPLICIT: Schema = Schema::V2;

    /// Returns the number that messages and signatures use.
    pub fn number(self) -> u32 {
        self as u32
    }

    /// Returns `None` if this release does not know the number.
    pub fn numbered(number: u32) -> Option<Schema> {
        Schema::ALL.into_iter().find(|schema| schema.number() == number)
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

/// The start of every encoding. These types are frozen: new data goes into a section.
type Body = (Filters, Balancers, EncodedFailsafe, Vec<String>);

/// Ports, packets per second, burst and control endpoints.
type EncodedFailsafe = (Vec<FailsafeEntry>, u32, u32, Vec<ControlEndpoint>);

impl NodePlan {
    /// Returns the canonical bytes in the plan's own schema.
    pub fn encode(&self) -> Vec<u8> {
        let NodePlan {
            schema,
            filters,
            balancers,
            failsafe,
            sets,
            confirm_ms,
            sampling: _,
            bgp_peers: _,
            standby: _,
        } = self;
        let Failsafe { ports, packets_per_second, burst, control_endpoints, .. } = failsafe;
        let body = (filters, balancers, (ports, packets_per_second, burst, control_endpoints), sets);
        match schema {
            Schema::V2 => encode(&body),
            Schema::V3 => encode(&(body, confirm_ms)),
            Schema::V4 => encode(&(body, confirm_ms, self.encode_sections())),
        }
    }

    /// # Errors
    /// The bytes are not exactly one plan in this schema, or the plan has an unknown section.
    pub fn decode(schema: Schema, bytes: &[u8]) -> Result<NodePlan, DecodeError> {
        let (body, confirm_ms, sections): (Body, u32, EncodedSections) = match schema {
            Schema::V2 => (decode(bytes)?, 0, Vec::new()),
            Schema::V3 => decode(bytes).map(|(body, confirm_ms)| (body, confirm_ms, Vec::new()))?,
            Schema::V4 => decode(bytes)?,
        };
        let (filters, balancers, (ports, packets_per_second, burst, control_endpoints), sets) = body;
        let failsafe =
            Failsafe { ports, packets_per_second, burst, control_endpoints, ..Failsafe::default() };
        let mut plan =
            NodePlan { schema, filters, balancers, failsafe, sets, confirm_ms, ..NodePlan::default() };
        for part in &mut plan.filters.parts {
            part.spares_flows = part.policy.kind == MITIGATION_KIND;
        }
        plan.decode_sections(&sections)?;
        Ok(plan)
    }

    /// Hash of the canonical encoding. It names the plan in the protocol, in status and in the agent's store.
    pub fn hash(&self) -> Hash {
        Hash::of(&self.encode())
    }
}
