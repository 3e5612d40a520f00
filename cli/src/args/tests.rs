use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(["kubectl-sluice"].into_iter().chain(line.split(' '))).and_then(Cli::check)
}

#[test]
fn the_definition_is_sound_and_every_command_has_an_example() {
    fn walk(command: &clap::Command) {
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
            let help = sub.clone().render_long_help().to_string();
            assert!(sub.has_subcommands() || help.contains("kubectl sluice "), "{}: {help}", sub.get_name());
            walk(sub);
        }
    }
    Cli::command().debug_assert();
    walk(&Cli::command());
}

#[test]
fn connection_flags_may_precede_or_follow_the_command() {
    for line in ["--context c -n web status -o wide", "status -o wide --context c --sluice-namespace web"] {
        let cli = parse(line).expect("a good line");
        assert_eq!(
            (cli.connection.context.as_deref(), cli.connection.namespace.as_str()),
            (Some("c"), "web")
        );
    }
}

#[test]
fn sibling_commands_accept_the_same_words() {
    let listing =
        ["status", "nodes", "drops", "capture", "top", "lint -f a", "explain -f a ip", "test -f a b"];
    let offline = ["simulate -f a --pcap b", "pattern --attack a"];
    for (commands, flags) in [
        (&[&listing[..], &offline].concat()[..], &["-o table", "-o text", "-o json"][..]),
        (&["status", "top", "drops"], &["--watch", "--follow", "-f"]),
        (&["drops", "capture"], &["--node a,b", "--node a --node b", "--nodes a"]),
        (&["drops", "capture", "simulate -f a --pcap b", "mitigations export a"], &["-w -", "--write a"]),
        (
            &[
                "drops --for",
                "log-level operator debug --for",
                "join a --valid-for",
                "detach --all --timeout",
            ],
            &["1d"],
        ),
    ] {
        for line in
            commands.iter().flat_map(|command| flags.iter().map(move |flag| format!("{command} {flag}")))
        {
            assert!(parse(&line).is_ok(), "{line}");
        }
    }
}

#[test]
fn dash_n_never_swallows_a_capture_expression() {
    let result = |line| parse(line).expect(line).ignored_namespace().map_err(|error| error.to_string());
    assert!(result("capture -n icmp").expect_err("refused").contains("remove -n"));
    assert!(result("capture -n not icmp").is_err());
    assert!(result("capture -nn icmp").is_ok());
    assert!(result("capture -n edge-system").is_ok() && result("capture -n edge-system icmp").is_ok());
    assert!(result("get counters -n web").expect("a note").contains("\"web\" as Sluice's namespace"));
}

#[test]
fn wrong_usage_says_what_to_write_and_exits_with_2() {
    for (line, says) in [
        ("status --operator edge", "write HOST:PORT"),
        ("standalone --policies p --label role", "write KEY=VALUE"),
        ("detach --all --timeout soon", "write 60s"),
        ("simulate -f - --pcap -", "write the other one to a file"),
        ("compile -f - -f -", "write the other one to a file"),
        ("standalone", "--policies"),
        ("simulate -f p.yaml", "--pcap"),
        ("explain -f p.yaml", "<PACKET|--pcap <FILE>>"),
        ("explain -f p.yaml arp --packet 3", "cannot be used with"),
        ("test -f - -", "write the other one to a file"),
        ("status -o jsno", "[possible values: table, wide, json, yaml]"),
        ("why edge-1", "<POLICY>"),
        ("block 192.0.2.7/24", "write 192.0.2.0/24"),
        ("block evil.example", "is not a prefix"),
        ("block 192.0.2.7 --for 60", "write 60s"),
        ("block 192.0.2.7 --for 0s", "write 1s or more"),
        ("why edge-1 /edge", "write edge"),
        ("log-level edge-1 debug", "write operator, or node/NAME"),
        ("log-level operator debug --for soon", "write 60s"),
        ("stats", "similar subcommand"),
    ] {
        let error = parse(line).expect_err(line);
        assert!(error.to_string().contains(says), "{line}: {error}");
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}
