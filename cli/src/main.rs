//! `kubectl sluice` inspects and operates a fleet, and compiles and tests policies offline.

mod args;
mod block;
mod capture;
mod check;
mod compile;
mod completion;
mod connect;
mod counter_name;
mod counters;
mod detach;
mod drops;
mod evaluate;
mod explain;
mod health;
mod http_status;
mod import;
mod join;
mod lint;
mod live;
mod log_level;
mod mitigations;
mod nodes;
mod origin;
mod output;
mod packet;
mod pattern;
mod pcap;
mod policies;
mod rate_bans;
mod rates;
mod recover;
mod replicas;
mod revoke;
mod rollout;
mod rules;
mod simulate;
#[cfg(feature = "full")]
mod standalone;
mod status;
mod test;
mod version;
mod why;

use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};

use crate::args::{Cli, Command, Get, Import};
use crate::output::{escape_controls, is_closed_pipe};

fn main() -> ExitCode {
    match parse_and_run() {
        Ok(code) => code,
        // A closed pipe, as with `head`, is not an error.
        Err(error) if is_closed_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", escape_controls(&format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

/// Returns the whole command line: the commands of `Cli`, and `completion`, which describes them.
fn definition() -> clap::Command {
    args::help::arrange(Cli::command().subcommand(completion::command()))
}

fn parse_and_run() -> anyhow::Result<ExitCode> {
    let matches = definition().get_matches();
    if let Some(args) = matches.subcommand_matches(completion::NAME) {
        return completion::run(definition(), args).map(|()| ExitCode::SUCCESS);
    }
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut definition()));
    let cli = cli.and_then(Cli::check).unwrap_or_else(|error| error.exit());
    let has_namespace_flag = matches.value_source("namespace") == Some(ValueSource::CommandLine);
    if has_namespace_flag && !connect::is_cluster(&cli.connection) {
        let note = cli.ignored_namespace().unwrap_or_else(|error| error.exit());
        eprintln!("note: {note}");
    }
    run(cli)
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    // The offline commands need no async runtime, and `standalone` starts its own.
    match cli.command {
        Command::Compile(args) => return compile::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Lint(args) => return lint::run(&args),
        Command::Explain(args) => return explain::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Test(args) => return test::run(&args),
        Command::Simulate(args) => return simulate::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Pattern(args) => return pattern::run(&args).map(|()| ExitCode::SUCCESS),
        #[cfg(not(feature = "full"))]
        Command::Standalone(_) => anyhow::bail!(
            "standalone needs Linux and the full build of kubectl-sluice, and this is the client build"
        ),
        #[cfg(feature = "full")]
        Command::Standalone(args) => return standalone::run(&args).map(|()| ExitCode::SUCCESS),
        _ => {}
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Command::Check(args) = &cli.command {
        return runtime.block_on(check::run(&cli.connection, args));
    }
    runtime.block_on(async {
        match cli.command {
            Command::Status(args) => status::run(&cli.connection, &args).await,
            Command::Why(args) => why::run(&cli.connection, &args).await,
            Command::Rules(args) => rules::run(&cli.connection, &args).await,
            Command::Block(args) => block::block(&cli.connection, &args).await,
            Command::Unblock(args) => block::unblock(&cli.connection, &args).await,
            Command::Blocked(args) => block::list(&cli.connection, &args).await,
            Command::Nodes(args) => nodes::run(&cli.connection, &args).await,
            Command::Replicas(args) => replicas::run(&cli.connection, args.output).await,
            Command::Get { what: Get::Counters(args) } => counters::run(&cli.connection, &args).await,
            Command::Get { what: Get::Rates(args) } => rates::run(&cli.connection, &args).await,
            Command::Rollout { what } => rollout::run(&cli.connection, &what).await,
            Command::Mitigations(args) => mitigations::run(&cli.connection, &args).await,
            Command::Drops(args) => drops::run(&cli.connection, &args).await,
            Command::Capture(args) => capture::run(&cli.connection, &args).await,
            Command::Top(args) => live::top(&cli.connection, &args).await,
            Command::Ui(args) => live::ui(&cli.connection, &args).await,
            Command::Import { what: Import::Metallb(args) } => import::metallb(&cli.connection, &args).await,
            Command::Detach(args) => detach::run(&cli.connection, &args).await,
            Command::ConfirmDeletion => status::confirm_deletion(&cli.connection).await,
            Command::Recover(args) => recover::run(&cli.connection, &args).await,
            Command::Join(args) => join::run(&cli.connection, &args).await,
            Command::Revoke(args) => revoke::run(&cli.connection, &args).await,
            Command::LogLevel(args) => log_level::run(&cli.connection, &args).await,
            Command::Version => version::run(&cli.connection).await,
            Command::Check(_)
            | Command::Compile(_)
            | Command::Lint(_)
            | Command::Explain(_)
            | Command::Test(_)
            | Command::Simulate(_)
            | Command::Pattern(_)
            | Command::Standalone(_) => unreachable!("handled above"),
        }
    })
}
