//! Runs the CLI and captures its output.

use std::process::{Command, Output, Stdio};

use sluice_testkit::process::program;

/// Returns the CLI command without the environment variables that would configure it.
pub fn cli() -> Command {
    without_cli_env(Command::new(program("kubectl-sluice").unwrap()))
}

pub fn without_cli_env(mut command: Command) -> Command {
    for name in ["KUBECONFIG", "SLUICE_DATA", "SLUICE_OPERATOR", "SLUICE_PKI", "SLUICE_NAMESPACE"] {
        command.env_remove(name);
    }
    command
}

/// A command's exit code, standard output and standard error.
#[derive(Debug)]
pub struct CliOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl CliOutput {
    pub fn of(command: &mut Command) -> CliOutput {
        let Output { status, stdout, stderr } = command.stdin(Stdio::null()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        CliOutput { code: status.code().unwrap_or(-1), out: text(stdout), err: text(stderr) }
    }

    /// Asserts success and returns the standard output.
    pub fn succeeds(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }

    pub fn json(self) -> serde_json::Value {
        serde_json::from_str(&self.succeeds()).unwrap()
    }

    pub fn fails(&self, code: i32, says: &[&str]) {
        assert_eq!(self.code, code, "{self:?}");
        assert!(says.iter().all(|says| self.err.contains(says)), "{says:?} is not all in {self:?}");
    }
}
