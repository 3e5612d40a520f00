//! `kubectl sluice status`.

mod bgp;
mod deletion;
mod hosts;
mod problems;
mod render;
mod watch;

use std::process::ExitCode;

use sluice_proto::v1::ListRequest;

use crate::args::{Connection, Output, Status};
use crate::connect::{answer, connect, is_cluster};
use crate::output::print_structured;
use problems::Installation;
use render::{print_tables, structured};

pub use deletion::confirm_deletion;

pub async fn run(connection: &Connection, args: &Status) -> anyhow::Result<ExitCode> {
    let output = args.output;
    let installation = if is_cluster(connection) {
        Installation::Cluster { namespace: connection.namespace.clone() }
    } else {
        Installation::Directory
    };
    if args.watch {
        match watch::watch(connection, &installation, output).await? {}
    }
    let mut operator = connect(connection).await?;
    let response = answer(operator.list_policies(ListRequest::default()).await)?;
    match output {
        Output::Json | Output::Yaml => print_structured(&structured(&response, &installation), output)?,
        Output::Table | Output::Wide => print_tables(&response, &installation, output == Output::Wide)?,
    }
    Ok(ExitCode::SUCCESS)
}
