//! The encodings of a plan: the newest, and the one of the version before, so that operator and agents are updated one
//! after the other.

use std::borrow::Cow;
use std::fmt;

use serde::Serialize;

use crate::encoding::{DecodeError, Hash, decode, encode};
use crate::{Balancers, ControlEndpoint, Exception, Failsafe, FailsafeEntry, Filters, NodePlan};

/// Numbers an encoding: a reader of another one would misread it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Schema {
    /// Knows no [`NodePlan::confirm_ms`].
    V2 = 2,
    #[default]
    V3 = 3,
}

impl Schema {
    /// That can be read and written, the newest first.
    pub const ALL: [Schema; 2] = [Schema::V3, Schema::V2];
    pub const NEWEST: Schema = Schema::ALL[0];
    /// Of plans whose writer said nothing of their encoding: versions before 3 had but one.
    pub const IMPLICIT: Schema = Schema::V2;

    /// As messages and signatures have it.
    pub fn number(self) -> u32 {
        self as u32
    }

    /// None of an encoding that is not known here.
    pub fn numbered(number: u32) -> Option<Schema> {
        Schema::ALL.into_iter().find(|schema| schema.number() == number)
    }

    /// [`Schema::ALL`] as a Hello has them.
    pub fn numbers() -> Vec<u32> {
        Schema::ALL.map(Schema::number).to_vec()
    }

    /// The newest that a reader of these knows; none if it knows none.
    pub fn newest_of(numbers: &[u32]) -> Option<Schema> {
        Schema::ALL.into_iter().find(|schema| numbers.contains(&schema.number()))
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

/// What every encoding has, in this order.
type Common = (Filters, Balancers, EncodedFailsafe, Vec<String>);

/// Ports, packets per second, burst and control endpoints.
type EncodedFailsafe = (Vec<FailsafeEntry>, u32, u32, Vec<ControlEndpoint>);

/// [`Failsafe::disabled`] is encoded in the filters' feature word, from this bit up. Agents of release 0.2.0 ignore those
/// bits, so they still load the plan, with every exception on.
const DISABLED_SHIFT: u32 = 48;

impl NodePlan {
    /// Canonical, in the plan's own encoding.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(self.schema)
    }

    /// Returns the canonical bytes in `schema`, without the fields that it lacks.
    pub fn encode_as(&self, schema: Schema) -> Vec<u8> {
        let NodePlan { schema: _, filters, balancers, failsafe, sets, confirm_ms } = self;
        let Failsafe { ports, packets_per_second, burst, control_endpoints, disabled } = failsafe;
        let failsafe = (ports, packets_per_second, burst, control_endpoints);
        let mut filters = Cow::Borrowed(filters);
        if !disabled.is_empty() {
            filters.to_mut().tables.features |= Exception::to_bits(disabled) << DISABLED_SHIFT;
        }
        match schema {
            Schema::V2 => canonical((filters, balancers, failsafe, sets)),
            Schema::V3 => canonical((filters, balancers, failsafe, sets, confirm_ms)),
        }
    }

    /// # Errors
    /// Anything but one whole plan in this encoding.
    pub fn decode(schema: Schema, bytes: &[u8]) -> Result<NodePlan, DecodeError> {
        let (mut filters, balancers, failsafe, sets, confirm_ms) = match schema {
            Schema::V2 => {
                let (filters, balancers, failsafe, sets): Common = decode(bytes)?;
                (filters, balancers, failsafe, sets, 0)
            }
            Schema::V3 => decode(bytes)?,
        };
        let disabled = Exception::from_bits(filters.tables.features >> DISABLED_SHIFT);
        filters.tables.features &= !(Exception::to_bits(&disabled) << DISABLED_SHIFT);
        let (ports, packets_per_second, burst, control_endpoints) = failsafe;
        let failsafe = Failsafe { ports, packets_per_second, burst, control_endpoints, disabled };
        Ok(NodePlan { schema, filters, balancers, failsafe, sets, confirm_ms })
    }

    /// Hash of the canonical encoding; names this plan in the protocol, in status and in the agent's store.
    pub fn hash(&self) -> Hash {
        Hash::of(&self.encode())
    }
}

fn canonical(fields: impl Serialize) -> Vec<u8> {
    encode(&fields)
}
