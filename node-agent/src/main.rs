//! Entry point of the `sluice-agent` binary.

use std::process::ExitCode;

use clap::Parser;
use sluice_agent::args::{Cli, Command, StateDirs};
use sluice_telemetry::{Service, Telemetry, change_log_level};
use tokio_util::sync::CancellationToken;

#[tokio::main]
async fn main() -> ExitCode {
    match execute(Cli::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn execute(cli: Cli) -> anyhow::Result<()> {
    match &cli.command {
        Some(Command::LogLevel { level, dirs: StateDirs { state, .. } }) => {
            println!("{}", change_log_level(level, state).await?);
            return Ok(());
        }
        Some(Command::Pause(StateDirs { state, .. })) => {
            sluice_agent::set_paused(state, true)?;
            println!("Automatic dropping is paused on this node, until you run: sluice-agent resume");
            return Ok(());
        }
        Some(Command::Resume(StateDirs { state, .. })) => {
            sluice_agent::set_paused(state, false)?;
            println!("Automatic dropping is no longer paused on this node.");
            return Ok(());
        }
        Some(Command::MountBpffs { namespace, dirs }) => {
            if let Some(path) = sluice_agent::bpffs::ensure_in(namespace, &dirs.bpffs)? {
                println!("Mounted a BPF file system at {}.", path.display());
            }
            return Ok(());
        }
        Some(Command::Detach(_)) | None => {}
    }
    let service = Service { name: "sluice-agent", instance: &cli.run.node, log_level: "info" };
    let telemetry = Telemetry::begin(&cli.telemetry, &service)?;
    run(cli, telemetry).await
}

async fn run(cli: Cli, mut telemetry: Telemetry) -> anyhow::Result<()> {
    match cli.command {
        Some(Command::Detach(args)) => {
            let stays_running = args.stay;
            sluice_agent::detach(args).await?;
            if stays_running {
                let stop = CancellationToken::new();
                stop_on_signal(stop.clone())?;
                stop.cancelled().await;
            }
            Ok(())
        }
        Some(
            Command::LogLevel { .. } | Command::MountBpffs { .. } | Command::Pause(_) | Command::Resume(_),
        ) => {
            unreachable!("handled before logging starts")
        }
        None => {
            telemetry.open_control_socket(&cli.run.dirs.state);
            let stop = CancellationToken::new();
            stop_on_signal(stop.clone())?;
            // On the main thread, the engine would need a switch of threads for every timer and every netlink message.
            let result = tokio::spawn(sluice_agent::run(cli.run.try_into()?, stop)).await?;
            telemetry.end();
            result
        }
    }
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
