//! Follows the guides on the cluster of `make demo-cluster`, and compares each command's output with the page.

use std::collections::BTreeMap;
use std::io::{Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use regex::{Captures, Regex};
use sluice_e2e::harness::cluster::Cluster;
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_testkit::process::eventually;

use super::PATIENCE;
use crate::doc_steps::{Step, steps};

/// In the order in which a reader would follow them. Each page but the last deletes what it creates.
const PAGES: [&str; 8] = [
    "getting-started.md",
    "guides/ddos-protection.md",
    "guides/services.md",
    "guides/bgp.md",
    "guides/load-balancer.md",
    "guides/upstream.md",
    "guides/metallb.md",
    "../README.md",
];

const MITIGATION: &str = "edge-[a-z-]+-[0-9a-f]{6}";

/// The parts of an output that differ between runs, machines or Kubernetes releases, and what replaces them.
static VARIABLE: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let parts = [
        ("(edge-[a-z-]+)-[0-9a-f]{6}", "$1"),
        ("(web|shop)-[0-9a-z]+-[0-9a-z]{5}", "$1-POD"),
        ("(web|shop)-[0-9a-f]{8}", "$1"),
        (r"POD (172\.30\.0\.1[123]|10\.244\.1[123]\.1)", "POD NODE"),
        (r"10\.96\.[0-9.]+", "CLUSTER-IP"),
        ("lladdr .*", "MAC"),
        (r#""node":"node-[abc]""#, "OWNER"),
        ("connected +[^ ]+", "connected KERNEL"),
        ("[0-9-]{10}T[0-9:.]+Z +[a-z0-9]+", "STARTED LASTED"),
        ("Of those, .*", "REACTIONS"),
        ("[0-9]+ or more .*", "LENGTH"),
        (">= [0-9]+", "LENGTH"),
        ("after [0-9]+ ms: .*", "ERROR"),
        (" from default namespace", ""),
        ("([0-9]+m)?[0-9]+s|[0-9]+m( |\n)", "AGE$2"),
        ("[ \t]+", " "),
        (" \n", "\n"),
    ];
    parts.into_iter().map(|(pattern, text)| (Regex::new(pattern).unwrap(), text)).collect()
});

/// Keeps addresses, ratios such as `3/3`, and zeros. Any other number only has to be present.
fn comparable(output: &str) -> String {
    let replace = |text: String, (part, with): &(Regex, &str)| part.replace_all(&text, *with).into_owned();
    let text = VARIABLE.iter().fold(output.to_owned(), replace);
    let numbers = Regex::new(r"([0-9]+(?:\.[0-9]+){3}|[0-9]+/[0-9]+)|([0-9][0-9.]*[kM]?)").unwrap();
    let keep_or_hide = |found: &Captures| match found.get(2) {
        Some(number) if number.as_str().contains(|digit| matches!(digit, '1'..='9')) => "N".to_owned(),
        _ => found[0].to_owned(),
    };
    numbers.replace_all(&text, keep_or_hide).into_owned()
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns both output streams. They go to a file, because a daemon would keep a pipe open.
fn run(cluster: &Cluster, directory: &Path, command: &str) -> String {
    let (mut log, mut text) = (tempfile::tempfile().unwrap(), String::new());
    let mut shell = Command::new("bash");
    shell.arg("-c").arg(format!("shell=$(\"$0\") && eval \"$shell\" && {{ {command}\n}}"));
    shell.arg(repository().join("e2e/cluster/demo/env.sh")).current_dir(directory).stdin(Stdio::null());
    cluster.meant_by(&mut shell).stdout(log.try_clone().unwrap()).stderr(log.try_clone().unwrap());
    shell.status().unwrap();
    log.rewind().unwrap();
    log.read_to_string(&mut text).unwrap();
    text
}

/// Repeats each command until its output fits, because a test types faster than a reader. Returns the number of commands.
///
/// With `SLUICE_TRANSCRIPTS=write`, the page then gets the output of this run.
fn follow(cluster: &Cluster, page: &str) -> usize {
    let path = repository().join("docs").join(page);
    let text = std::fs::read_to_string(&path).unwrap();
    let (mut rewritten, mut rest) = (String::new(), text.as_str());
    let (directory, mitigation) = (tempfile::tempdir().unwrap(), Regex::new(MITIGATION).unwrap());
    let (mut real_names, mut commands) = (BTreeMap::<String, String>::new(), 0);
    for step in steps(&text) {
        match step {
            Step::Save(file) => file.write_in(directory.path()),
            Step::Run { command, output } => {
                let (before, after) = rest.split_once(&format!("$ {command}\n{output}")).unwrap();
                let command = real_names
                    .iter()
                    .fold(command.to_owned(), |text, (shown, real)| text.replace(shown, real));
                let mut found = String::new();
                let fits = eventually(PATIENCE, || {
                    found = run(cluster, directory.path(), &command);
                    Ok((comparable(&found) == comparable(&output)).then_some(()))
                });
                assert!(
                    fits.is_ok(),
                    "{page}: $ {command}\n{found}\nThe page has:\n{output}\n{}",
                    cluster.log_tails()
                );
                let names = mitigation.find_iter(&output).zip(mitigation.find_iter(&found));
                real_names
                    .extend(names.map(|(shown, real)| (shown.as_str().to_owned(), real.as_str().to_owned())));
                rewritten += &format!("{before}$ {command}\n{found}");
                rest = after;
                commands += 1;
            }
            Step::Skip { .. } => {}
        }
    }
    if std::env::var("SLUICE_TRANSCRIPTS").is_ok_and(|mode| mode == "write") {
        let renamed = |text: String, (shown, real): (&String, &String)| text.replace(shown, real);
        std::fs::write(path, real_names.iter().fold(rewritten + rest, renamed)).unwrap();
    }
    commands
}

mod slow {
    use super::*;

    #[test]
    fn the_guides_show_the_real_output_of_the_demo_cluster() {
        let cluster = Cluster::demo("sld").unwrap();
        let loopback = Regex::new(r"^https://127\.0\.0\.1(:[0-9]+)?$").unwrap();
        for kubectl in ["kubectl".to_owned(), repository().join("e2e/cluster/k").display().to_string()] {
            let servers =
                run(&cluster, repository(), &format!("{kubectl} config view -o jsonpath={{..server}}"));
            assert!(loopback.is_match(&servers), "{servers}");
        }
        let mut scenarios = Scenarios::from_env();
        for page in PAGES {
            scenarios.run(page, || assert_ne!(follow(&cluster, page), 0, "{page} has no commands"));
        }

        let (state, client) = (cluster.state(), Path::new("/run/netns").join(cluster.netns("client").name()));
        assert!(state.exists() && client.exists());
        cluster.script("down.sh", &[]).unwrap();
        assert!(!state.exists() && !client.exists());
    }

    #[test]
    fn outputs_may_differ_only_in_their_variable_parts() {
        let same = |one, other| comparable(one) == comparable(other);
        assert!(same("web-dd57d945f-xftnm 172.30.0.13\n", "web-6b7f-85j8d 10.244.12.1\n"));
        assert!(same("edge  1/1  48.6k  8s\n", "edge  1/1   912   2m10s\n"));
        assert!(!same("shop-67db7-z9p67 198.51.100.2\n", "shop-67db7-z9p67 172.30.0.11\n"));
        assert!(!same("3/3 True\n", "2/3 True\n") && !same("drop 3\n", "drop 0\n"));
        assert!(!same("172.30.0.200\n", "172.30.0.201\n"));
    }
}
