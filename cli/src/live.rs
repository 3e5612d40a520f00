//! The live view: `kubectl sluice top` in the terminal, and `kubectl sluice ui` in a browser.
//!
//! `feed` queries the operator, `model` turns the answers into a `view`, and `terminal` and `server` show it.

mod feed;
mod model;
mod server;
mod terminal;
mod view;

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use tokio::sync::watch;

use crate::args::{Connection, Output, Top, Ui};
use crate::output::{print_json_line, print_line, print_structured};
use feed::Feed;
use view::View;

const ANY_FREE_PORT: u16 = 0;

pub async fn top(connection: &Connection, args: &Top) -> anyhow::Result<ExitCode> {
    let mut feed = Feed::start(connection, args.refresh.interval, !args.refresh.no_sources).await?;
    if !args.is_json() && !args.once && !args.watch && is_interactive() {
        let (sender, views) = watch::channel(feed.view());
        tokio::select! {
            ended = terminal::run(views) => ended?,
            never = feed.publish(sender) => match never {},
        }
        return Ok(ExitCode::SUCCESS);
    }

    loop {
        // A report describes one interval, so it has no history.
        let view = View { history: Vec::new(), ..feed.next().await };
        if !args.watch
            && let Some(error) = &view.operator.error
        {
            anyhow::bail!("{error}");
        }
        match (args.is_json(), args.watch) {
            (true, true) => print_json_line(&view)?,
            (true, false) => print_structured(&view, Output::Json)?,
            (false, true) => print_line(terminal::report(&view) + "\n")?,
            (false, false) => print_line(terminal::report(&view))?,
        }
        if !args.watch {
            return Ok(ExitCode::SUCCESS);
        }
    }
}

pub async fn ui(connection: &Connection, args: &Ui) -> anyhow::Result<ExitCode> {
    let feed = Feed::start(connection, args.refresh.interval, !args.refresh.no_sources).await?;
    let (sender, views) = watch::channel(feed.view());
    let server = server::Server::bind(args.port.unwrap_or(ANY_FREE_PORT)).await?;
    print_line(server.url()?)?;
    eprintln!("Open this address in a browser, and keep its token secret. Press Ctrl-C to stop.");
    tokio::select! {
        ended = server.serve(views) => ended?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
        never = feed.publish(sender) => match never {},
    }
    Ok(ExitCode::SUCCESS)
}

fn is_interactive() -> bool {
    let has_cursor = std::env::var_os("TERM").is_none_or(|term| term != "dumb");
    has_cursor && io::stdin().is_terminal() && io::stdout().is_terminal()
}
