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
    let response = answer(reached.list_policies(ListRequest { name: name.to_owned() }).await)?;
    *operator = Some(reached);
    Ok(response)
}

#[derive(Debug, Default)]
pub struct Outage {
    /// The last printed connection error. It is empty while the operator is reachable.
    last_error: String,
}

impl Outage {
    /// Prints the error to standard error, unless it repeats the previous one.
    pub fn report(&mut self, error: &anyhow::Error) {
        let message = format!("{error:#}");
        if message != self.last_error {
            eprintln!("{message}; retrying");
            self.last_error = message;
        }
    }

    /// Ends the outage, and returns whether there was one.
    pub fn end(&mut self) -> bool {
        !std::mem::take(&mut self.last_error).is_empty()
    }
}
