//! Renders the status of an XdpAddressPool.

use sluice_crds::{Condition, XdpAddressPoolStatus, condition_type};
use sluice_problem::{Problem, Reason};

use super::conditions::Conditions;
use crate::input::{PoolInfo, StatusInput};

pub fn pool_status(
    input: &StatusInput,
    info: &PoolInfo,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpAddressPoolStatus {
    let mut conditions = Conditions::new(previous, input.generation, now);
    let conditions = if let Some(&Problem { reason: why, ref message }) = input.rejection.as_ref() {
        let active =
            input.active_generation.map(|generation| format!("; generation {generation} stays active"));
        let message = format!("{message}{}", active.unwrap_or_default());
        conditions.set(condition_type::ACCEPTED, false, why, message.clone());
        conditions.conclude(input, false, why, message)
    } else {
        let warning = info.unannounced.as_ref().map_or_default(|warning| format!("; {warning}"));
        let usable =
            || Problem::new(Reason::Accepted, format!("load balancers can use its addresses{warning}"));
        let Problem { reason: why, message } = info.problem.clone().unwrap_or_else(usable);
        conditions.set(condition_type::ACCEPTED, true, Reason::Accepted, "the object is valid".to_owned());
        conditions.conclude(input, info.problem.is_none(), why, message)
    };
    let PoolInfo { ipv4, ipv6, .. } = *info;
    XdpAddressPoolStatus { observed_generation: Some(input.generation), conditions, ipv4, ipv6 }
}
