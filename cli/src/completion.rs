//! `kubectl sluice completion`: prints a shell completion script.

use std::io::{self, Write};

use clap::{ArgMatches, Args, Command, FromArgMatches};
use clap_complete::Shell;

pub const NAME: &str = "completion";

const HELP: &str = "Examples:
  source <(kubectl sluice completion bash)
  kubectl sluice completion zsh > \"${fpath[1]}/_kubectl-sluice\"
  kubectl sluice completion fish > ~/.config/fish/completions/kubectl-sluice.fish

The script completes `kubectl-sluice`. To complete `kubectl sluice`, put kubectl_complete-sluice from a Sluice package on your PATH.";

#[derive(Debug, Args)]
struct Completion {
    /// Shell to print the script for
    shell: Shell,
}

pub fn command() -> Command {
    Completion::augment_args(Command::new(NAME)).about("Print a shell completion script").after_help(HELP)
}

pub fn run(definition: Command, matches: &ArgMatches) -> anyhow::Result<()> {
    let Completion { shell } = Completion::from_arg_matches(matches)?;
    let script = match shell {
        // clap_complete's bash script completes nothing after a subcommand if the program's name has a hyphen.
        // The script therefore uses another name, except at the end of the lines that register it.
        Shell::Bash => {
            generate(shell, definition, "kubectl_sluice")?.replace(" kubectl_sluice\n", " kubectl-sluice\n")
        }
        _ => generate(shell, definition, "kubectl-sluice")?,
    };
    Ok(io::stdout().write_all(script.as_bytes())?)
}

fn generate(shell: Shell, mut definition: Command, program: &str) -> anyhow::Result<String> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut definition, program, &mut script);
    Ok(String::from_utf8(script)?)
}
