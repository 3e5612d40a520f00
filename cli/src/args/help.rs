//! Arranges `--help`: it groups the commands as kubectl does, and hides the connection flags where they have no effect.

use clap::{Arg, Command};

const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Status and troubleshooting",
        &["check", "status", "rules", "why", "nodes", "replicas", "get", "top", "ui"],
    ),
    ("Floods and packets", &["mitigations", "block", "unblock", "blocked", "drops", "capture"]),
    ("Policy files, without a cluster", &["lint", "explain", "test", "simulate", "compile", "pattern"]),
    ("Deployment", &["rollout", "import", "standalone", "join"]),
    ("Maintenance", &["confirm-deletion", "detach", "recover", "revoke", "log-level"]),
    ("Other", &["version", "completion"]),
];

/// These commands never connect to an operator. They still accept the connection flags.
const OFFLINE: [&str; 8] =
    ["lint", "explain", "test", "simulate", "compile", "pattern", "standalone", "completion"];

pub fn arrange(root: Command) -> Command {
    let global_flags = Vec::from_iter(root.get_arguments().filter(|flag| flag.is_global_set()).cloned());
    let template = template(&root);
    root.help_template(template).mut_subcommands(|command| hide_if_offline(command, &global_flags))
}

fn template(root: &Command) -> String {
    let style = root.get_styles().get_header();
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let commands = names.iter().filter_map(|name| root.find_subcommand(name)).zip(0..);
        let commands = commands.map(|(command, order)| command.clone().display_order(order));
        let group = Command::new(heading).subcommands(commands).disable_help_subcommand(true);
        let list = group.help_template("{subcommands}").render_help();
        text += &format!("\n{style}{heading}:{style:#}\n{}", list.ansi());
    }
    format!("{text}\n{style}Options:{style:#}\n{{options}}{{after-help}}")
}

/// Hides the global flags in the help of an offline command. It adds a hidden copy of each, because clap prefers a
/// command's own flag to the global flag with the same name.
fn hide_if_offline(command: Command, global_flags: &[Arg]) -> Command {
    if !OFFLINE.contains(&command.get_name()) {
        return command;
    }
    let is_inherited = |flag: &&Arg| command.get_arguments().all(|local| local.get_id() != flag.get_id());
    let hidden = Vec::from_iter(global_flags.iter().filter(is_inherited).map(|flag| flag.clone().hide(true)));
    command.args(hidden)
}

#[cfg(test)]
mod tests {
    use crate::definition;

    fn help(words: &[&str]) -> String {
        let line = [&["kubectl-sluice"], words, &["--help"]].concat();
        definition().try_get_matches_from(line).unwrap_err().to_string()
    }

    #[test]
    fn every_command_is_in_one_group() {
        let help = help(&[]);
        for name in definition().get_subcommands().map(clap::Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}: {help}");
        }
    }

    #[test]
    fn offline_commands_hide_the_connection_flags_and_still_accept_them() {
        assert!(help(&["status"]).contains("--kubeconfig") && help(&[]).contains("--kubeconfig"));
        for name in super::OFFLINE {
            assert!(!help(&[name]).contains("--kubeconfig"), "{name}");
        }
        for line in ["sluice --context c lint -f a", "sluice lint -f a --context c"] {
            let matches = definition().try_get_matches_from(line.split(' ')).unwrap();
            assert_eq!(matches.get_one::<String>("context").unwrap(), "c");
        }
    }
}
