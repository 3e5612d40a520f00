//! `kubectl sluice join`.

use std::process::ExitCode;

use sluice_proto::v1::JoinRequest;

use crate::args::{Connection, Join};
use crate::connect::{answer, connect};
use crate::output::print_line;

/// Prints only the token to standard output, so that the user can redirect it to a file.
pub async fn run(connection: &Connection, args: &Join) -> anyhow::Result<ExitCode> {
    let request = JoinRequest { node: args.node.clone(), valid_seconds: args.valid_seconds };
    let joined = answer(connect(connection).await?.join(request).await)?;
    print_line(joined.token)?;
    Ok(ExitCode::SUCCESS)
}
