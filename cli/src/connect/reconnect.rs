//! Lets long-running commands wait for an unreachable operator.

use sluice_proto::v1::{ListPoliciesResponse, ListRequest};

use super::{Operator, answer, connect};
use crate::args::Connection;

/// Lists the policies with this name, or all for an empty name. After a failure, the next call reconnects.
///
/// # Errors
/// The operator is unreachable or returns an error.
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

/// The last printed connection error. It is empty while the operator is reachable.
#[derive(Debug, Default)]
pub struct Outage(String);

impl Outage {
    /// Prints the error to standard error, unless it repeats the previous one.
    pub fn say(&mut self, error: &anyhow::Error) {
        let words = format!("{error:#}");
        if words != self.0 {
            eprintln!("{words}; retrying");
            self.0 = words;
        }
    }

    /// Ends the outage, and returns whether there was one.
    pub fn end(&mut self) -> bool {
        !std::mem::take(&mut self.0).is_empty()
    }
}
