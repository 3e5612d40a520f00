//! `kubectl sluice status`.

mod bgp;
mod deletion;
mod failing_nodes;
mod hosts;
mod render;
mod watch;

use std::process::ExitCode;

use sluice_proto::v1::ListRequest;

use crate::args::{Connection, Output, Status};
use crate::connect::{answer, connect};
use crate::output::print_structured;
use render::{print_tables, structured};

pub use deletion::confirm_deletion;

pub async fn run(connection: &Connection, args: &Status) -> anyhow::Result<ExitCode> {
    let output = args.output;
    if args.watch {
        match watch::watch(connection, output).await? {}
    }
    let mut operator = connect(connection).await?;
    let response = answer(operator.list_policies(ListRequest::default()).await)?;
    match output {
        Output::Json | Output::Yaml => print_structured(&structured(&response), output)?,
        Output::Table | Output::Wide => print_tables(&response, output == Output::Wide)?,
    }
    Ok(ExitCode::SUCCESS)
}
