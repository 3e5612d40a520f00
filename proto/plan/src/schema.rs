//! The encodings of a plan. Older ones stay, so that operators and agents can be upgraded in any order.

use std::fmt;

use crate::encoding::{DecodeError, Hash, decode, encode};
use crate::section::{EncodedSections, Sections};
use crate::{Balancers, ControlEndpoint, Failsafe, FailsafeEntry, Filters, MITIGATION_KIND, NodePlan};

/// The number of an encoding. Fields are encoded by position, so the bytes do not tell which one it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Schema {
    /// The body alone.
    V2 = 2,
    /// Adds [`NodePlan::confirm_ms`]. Release 0.2.0 writes this.
    V3 = 3,
    /// Adds a list of [sections](crate::Section).
    #[default]
    V4 = 4,
}

/// What an agent can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Format {
    pub schema: Schema,
    pub sections: Sections,
}

impl Format {
    pub const NEWEST: Format = Format { schema: Schema::NEWEST, sections: Sections::ALL };

    /// Returns the format to encode this plan in. Without sections that is schema 3, so that agents and operators can
    /// still read their stored plans after a rollback to release 0.2.0.
    #[must_use]
    pub fn for_plan(self, plan: &NodePlan) -> Format {
        let omits_every_section = self.omits(plan) == plan.sections();
        Format { schema: if omits_every_section { self.schema.min(Schema::V3) } else { self.schema }, ..self }
    }

    /// Returns the sections of the plan that this format leaves out.
    pub fn omits(self, plan: &NodePlan) -> Sections {
        plan.sections().filter(|section| self.schema < Schema::V4 || !self.sections.contains(section))
    }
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

    /// Returns the numbers of [`Schema::ALL`], for an agent's Hello.
    pub fn numbers() -> Vec<u32> {
        Schema::ALL.map(Schema::number).to_vec()
    }

    /// Returns the newest of these schemas that this release knows.
    pub fn newest_of(numbers: &[u32]) -> Option<Schema> {
        Schema::ALL.into_iter().find(|schema| numbers.contains(&schema.number()))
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
        self.encode_as(self.schema)
    }

    /// Returns the canonical bytes in `schema`, without the fields that it lacks.
    pub fn encode_as(&self, schema: Schema) -> Vec<u8> {
        self.encode_for(Format { schema, sections: Sections::ALL })
    }

    /// Returns the canonical bytes without the fields and sections that `format` lacks.
    pub fn encode_for(&self, format: Format) -> Vec<u8> {
        let NodePlan {
            schema: _,
            filters,
            balancers,
            failsafe,
            sets,
            confirm_ms,
            sampling: _,
            bgp_peers: _,
            standby: _,
        } = self;
        let Failsafe { ports, packets_per_second, burst, control_endpoints, disabled: _ } = failsafe;
        let body = (filters, balancers, (ports, packets_per_second, burst, control_endpoints), sets);
        match format.schema {
            Schema::V2 => encode(&body),
            Schema::V3 => encode(&(body, confirm_ms)),
            Schema::V4 => encode(&(body, confirm_ms, self.encode_sections(format.sections))),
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
