//! Tests the completion scripts, and the program that kubectl runs to complete `kubectl sluice`.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::path::Path;
use std::process::{Command, Output};

const CLI: &str = env!("CARGO_BIN_EXE_kubectl-sluice");
const KUBECTL_COMPLETER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/kubectl_complete-sluice");

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn each_shell_gets_a_script_with_commands_and_flags() {
    for shell in ["bash", "zsh", "fish"] {
        let script = stdout(Command::new(CLI).args(["completion", shell]).output().unwrap());
        for word in ["kubectl-sluice", "standalone", "completion", "ignore-unreached"] {
            assert!(script.contains(word), "{shell}: {word} is missing");
        }
    }
}

#[test]
fn bash_registers_the_script_for_the_program() {
    let script = "source <(\"$0\" completion bash) && complete -p kubectl-sluice";
    let registered = stdout(Command::new("bash").args(["-c", script, CLI]).output().unwrap());
    assert!(registered.ends_with("-F _kubectl_sluice kubectl-sluice\n"), "{registered}");
}

#[test]
fn an_unknown_shell_is_a_usage_error() {
    let output = Command::new(CLI).args(["completion", "csh"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("bash"), "{output:?}");
}

/// The completer runs the bash script, so this also tests that script.
#[test]
fn kubectl_completes_commands_flags_values_and_files() {
    let path = format!("{}:/usr/bin:/bin", Path::new(CLI).parent().unwrap().display());
    for (words, expected) in [
        (&["stan"][..], "standalone\n:4\n"),
        (&["get", ""], "counters\n"),
        (&["rollout", "pau"], "pause\n:4\n"),
        (&["confirm-deletion", "--cont"], "--context\n:4\n"),
        (&["status", "-o", "j"], "json\n:4\n"),
    ] {
        let output = Command::new(KUBECTL_COMPLETER).args(words).env("PATH", &path).output().unwrap();
        let completions = stdout(output);
        assert!(completions.contains(expected), "{words:?}: {completions}");
    }
    let output = Command::new(KUBECTL_COMPLETER).args(["lint", "-f", ""]).env("PATH", &path).output();
    assert_eq!(stdout(output.unwrap()), ":0\n", "the shell should complete file names");
}
