//! `kubectl sluice import metallb`: prints Sluice's objects for MetalLB's configuration.

mod cluster;
mod files;

use std::process::ExitCode;

use crate::args::{Connection, ImportMetallb, ImportOutput, Output};
use crate::output::{print_line, print_structured};

pub async fn metallb(connection: &Connection, args: &ImportMetallb) -> anyhow::Result<ExitCode> {
    let input =
        if args.files.is_empty() { cluster::read(connection).await? } else { files::read(&args.files)? };
    let import = sluice_metallb::convert(input, &connection.namespace)?;
    match args.output {
        ImportOutput::Yaml => print_line(import.to_yaml()?.trim_end())?,
        ImportOutput::Json => print_structured(&import, Output::Json)?,
    }
    for note in &import.notes {
        eprintln!("note: {note}");
    }
    Ok(ExitCode::SUCCESS)
}
