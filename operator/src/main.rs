//! Entry point of the `sluice-operator` binary.

use std::process::ExitCode;

use clap::Parser;
use sluice_operator::args::{Cli, Command, Data};
use sluice_telemetry::{Service, Telemetry, change_log_level};
use tokio_util::sync::CancellationToken;

/// Thousands of long-lived connections arrive at once. See docs/performance/scaling.md for the memory that each needs.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const SERVICE: Service = Service { name: "sluice-operator", instance: "", log_level: "info,openraft=off" };

#[tokio::main]
async fn main() -> ExitCode {
    match execute(Cli::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Print the error and its causes. A backtrace would not help the user to fix it.
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn execute(cli: Cli) -> anyhow::Result<()> {
    match cli.command {
        Some(Command::Token { node, data }) => println!("{}", sluice_operator::token(&node, &data)?),
        Some(Command::Recover { seen_incarnation, data }) => {
            sluice_operator::recover(&data, seen_incarnation).await?
        }
        Some(Command::LogLevel { level, at: Data { data } }) => {
            println!("{}", change_log_level(&level, &data).await?)
        }
        None => {
            let instance = cli.run.replica.clone().unwrap_or_default();
            let mut telemetry =
                Telemetry::begin(&cli.telemetry, &Service { instance: &instance, ..SERVICE })?;
            telemetry.open_control_socket(&cli.run.data);
            let stop = CancellationToken::new();
            stop_on_signal(stop.clone())?;
            let ended = sluice_operator::run(cli.run, stop).await;
            telemetry.end();
            ended?;
        }
    }
    Ok(())
}

fn stop_on_signal(stop: CancellationToken) -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        stop.cancel();
    });
    Ok(())
}
