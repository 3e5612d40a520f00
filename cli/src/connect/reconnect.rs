//! For commands that go on: an operator that cannot be reached is waited for.

use sluice_proto::v1::{ListPoliciesResponse, ListRequest};

use super::{Operator, answer, connect};
use crate::args::Connection;

/// The policies of this name, or all of them. After an answer that was none the operator is dialled anew.
///
/// # Errors
/// Nobody answers, or not with policies.
pub async fn policies(
    connection: &Connection,
    operator: &mut Option<Operator>,
    name: &str,
) -> anyhow::Result<ListPoliciesResponse> {
    let mut reached = match operator.take() {
        Some(reached) => reached,
        None => connect(connection).await?,
    };
    let found = answer(reached.list_policies(ListRequest { name: name.to_owned() }).await)?;
    *operator = Some(reached);
    Ok(found)
}

/// What was said last of an operator that cannot be reached; nothing while it can.
#[derive(Debug, Default)]
pub struct Outage(String);

impl Outage {
    /// On standard error, once for each reason.
    pub fn say(&mut self, error: &anyhow::Error) {
        let words = format!("{error:#}");
        if words != self.0 {
            eprintln!("{words}; retrying");
            self.0 = words;
        }
    }

    /// Whether there was one.
    pub fn end(&mut self) -> bool {
        !std::mem::take(&mut self.0).is_empty()
    }
}
