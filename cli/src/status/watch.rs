//! `kubectl sluice status --watch`.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use sluice_proto::v1::ListPoliciesResponse;
use tokio::time::sleep;

use super::problems::Installation;
use super::render::{print_tables, structured};
use crate::args::{Connection, Output};
use crate::connect::{Outage, connect, policies};
use crate::output::{print_json_line, print_line, print_structured};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[2J\x1b[H";
const ANY_NAME: &str = "";

/// Prints the policies whenever their status changes, until standard output is closed. Retries if the operator becomes
/// unreachable.
///
/// # Errors
/// The first connection fails, or a write to standard output fails.
pub async fn watch(
    connection: &Connection,
    installation: &Installation,
    output: Output,
) -> anyhow::Result<!> {
    let mut operator = Some(connect(connection).await?);
    let mut last = LastOutput::default();
    loop {
        match policies(connection, &mut operator, ANY_NAME).await {
            Ok(response) => {
                let must_print = last.record_success(&response);
                if must_print {
                    show(&response, installation, output, last.shown.is_none())?;
                    last.shown = Some(response);
                }
            }
            Err(error) => last.outage.report(&error),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The status and the outage that were last printed.
#[derive(Default)]
struct LastOutput {
    shown: Option<ListPoliciesResponse>,
    outage: Outage,
}

impl LastOutput {
    /// Ends any outage, and returns whether the response must be printed.
    ///
    /// An unchanged status is printed again after an outage, because the error would otherwise remain the last output.
    fn record_success(&mut self, response: &ListPoliciesResponse) -> bool {
        let had_outage = self.outage.end();
        had_outage || self.shown.as_ref() != Some(response)
    }
}

/// On a terminal, tables replace the previous output. All other output is appended, with one line per JSON object.
fn show(
    response: &ListPoliciesResponse,
    installation: &Installation,
    output: Output,
    is_first: bool,
) -> anyhow::Result<()> {
    match output {
        Output::Json => print_json_line(&structured(response, installation))?,
        Output::Yaml => {
            print_line("---")?;
            print_structured(&structured(response, installation), output)?;
        }
        Output::Table | Output::Wide => {
            if io::stdout().is_terminal() {
                io::stdout().write_all(CLEAR.as_bytes())?;
            } else if !is_first {
                print_line("")?;
            }
            print_tables(response, installation, output == Output::Wide)?;
        }
    }
    Ok(io::stdout().flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_status_is_printed_again_after_an_outage() {
        let response = ListPoliciesResponse::default();
        let mut last = LastOutput::default();
        assert!(last.record_success(&response));
        last.shown = Some(response.clone());
        assert!(!last.record_success(&response));
        last.outage.report(&anyhow::anyhow!("no operator"));
        assert!(last.record_success(&response));
        assert!(!last.record_success(&response));
    }
}
