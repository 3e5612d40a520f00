//! Tests the scripts behind `.ci/run`, `make test-upgrade` and `make test-release` on a tiny project, with the real git, cargo and nextest.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::fs;
use std::process::Command;

use sluice_e2e::harness::cluster::output;
use tempfile::TempDir;

use super::ROOT;

const MANIFEST: &str = "[package]\nname = 'tiny'\nedition = '2024'\n";
const COMMIT: &str = "git add --all; git -c user.name=test -c user.email=test@example.com commit -qm change";

/// A git repository in `project`, beside an empty cache.
struct Project(TempDir);

impl Project {
    fn with(files: &[(&str, &str)]) -> Project {
        let project = Project(tempfile::tempdir().unwrap());
        let root = project.0.path().join("project");
        for (name, text) in [("Cargo.toml", MANIFEST), (".gitignore", "/target\n")].iter().chain(files) {
            let file = root.join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        project
            .sh(&format!(r#"git init -q; cp -r "$ROOT/.ci" .; cargo generate-lockfile; {COMMIT}"#))
            .unwrap();
        project
    }

    /// Returns both output streams.
    fn sh(&self, script: &str) -> anyhow::Result<String> {
        let inherited = ["PATH", "HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"];
        let mut command = Command::new("sh");
        command.env_clear().envs(std::env::vars().filter(|(name, _)| inherited.contains(&name.as_str())));
        command.env("ROOT", ROOT).env("SLUICE_CACHE", self.0.path().join("cache"));
        output(
            command.args(["-ec", &format!("exec 2>&1; {script}")]).current_dir(self.0.path().join("project")),
        )
    }
}

#[test]
fn the_copy_is_rebuilt_exactly_when_contents_differ() {
    let project = Project::with(&[("src/main.rs", r#"fn main() { print!("one") }"#)]);
    for (preparation, expected, is_rebuilt) in [
        ("true", "one", true),
        ("git clone -q --depth=1 file://$PWD ../clone; cd ../clone", "one", false),
        ("cd ../clone; sed -i s/one/two/ src/main.rs; touch -d 2001-01-01 src/main.rs", "two", true),
        ("true", "one", true),
        ("touch src/main.rs; echo text >new; .ci/in-copy test -e new", "one", false),
        ("rm new; .ci/in-copy test ! -e new", "one", false),
        (".ci/in-copy sh -c 'sed -i s/one/six/ src/main.rs; cargo build -q'", "one", true),
        ("find ../cache/ci/target -exec touch -d tomorrow {} +; cd ../clone", "two", true),
        ("mv src/main.rs src/a; sed s/one/ten/ src/a >src/b; ln -s a src/main.rs", "one", true),
        ("ln -sf b src/main.rs", "ten", true),
    ] {
        let printed = project.sh(&format!("{preparation}; .ci/in-copy cargo run")).unwrap();
        assert!(printed.ends_with(expected), "{preparation}: {printed}");
        assert_eq!(printed.contains("Compiling"), is_rebuilt, "{preparation}: {printed}");
    }
    project.sh(".ci/in-copy false").unwrap_err();
    project.sh("rm src/main.rs; .ci/in-copy .ci/in-copy test ! -e target/debug/tiny").unwrap();
}

#[test]
fn the_copy_stays_locked_while_the_command_of_a_killed_script_runs() {
    let project = Project::with(&[("src/lib.rs", "")]);
    let script = "mkdir ../cache; mkfifo ../cache/started
        .ci/in-copy sh -c ': >../started; sleep 2; touch ../ended' &
        cat ../cache/started; kill -s KILL $!; .ci/in-copy test -e ../ended";
    project.sh(script).unwrap();
}

#[test]
fn another_commit_is_built_outside_make_with_the_tools_of_its_toolchain() {
    let project = Project::with(&[
        ("build.rs", r#"fn main() { std::process::Command::new("pinned-tool").status().unwrap(); }"#),
        ("packaging/pinned-tool", "#!/bin/sh\n"),
        ("packaging/toolchain.sh", "#!/bin/sh\n[ $1 = install ] || echo \"$PATH:${0%/*}\"\n"),
        ("src/bin/kubectl-sluice.rs", "fn main() {}"),
        ("src/bin/sluice-agent.rs", "fn main() {}"),
        ("src/bin/sluice-operator.rs", "fn main() {}"),
    ]);
    let prepare = r#"chmod +x packaging/*; install -D -t e2e/scripts "$ROOT/e2e/scripts/former.sh""#;
    project.sh(&format!("{prepare}; {COMMIT}")).unwrap();
    project.sh(r#""$(e2e/scripts/former.sh HEAD)/sluice-agent""#).unwrap();
}

const MAKEFILE: &str = "
.PHONY: docs
check-release: ;
docs test-chaos test-apps test-kernels test-cni test-dist test-simulation: ; echo $@$(KERNELS) >>../ran; test ! -e ../$@-fails
test-upgrade: ; $(NEXTEST) a_upgrade
test-full: ; NEXTEST_TEST_THREADS=1 $(NEXTEST) $(TESTS)
";
/// The last test runs the script `../last`.
const TESTS: &str = r#"
fn sh(script: &str) { assert!(std::process::Command::new("sh").args(["-c", script]).status().unwrap().success()) }
#[test] fn a_upgrade() { sh("echo a >>../ran") }
#[test] fn b_other() { sh("echo b >>../ran") }
#[test] fn c_last() { sh("echo c >>../ran; . ../last") }
"#;

const ALL_SUITES: &str = "a b c docs test-apps test-chaos test-cni test-dist \
                          test-kernels test-kernels6.1 test-kernels6.12 test-simulation";

/// The directory, the name and the dependencies of some of Sluice's crates.
const CRATES: [(&str, &str, &str); 11] = [
    ("cli", "kubectl-sluice", "dependencies.sluice-metallb.path = 'metallb'"),
    ("cli/metallb", "sluice-metallb", ""),
    ("core/balance", "sluice-balance", "dev-dependencies.sluice-frames.path = '../../e2e/frames'"),
    (
        "e2e",
        "sluice-e2e",
        "dev-dependencies = {sluice-metallb.path = '../cli/metallb', sluice-frames.path = 'frames'}",
    ),
    ("e2e/bench", "sluice-bench", "dependencies.sluice-e2e.path = '..'"),
    ("e2e/frames", "sluice-frames", ""),
    ("e2e/simulation", "sluice-simulation", "dependencies.sluice-balance.path = '../../core/balance'"),
    ("ebpf", "sluice-ebpf", ""),
    ("node-agent", "sluice-agent", "dependencies.sluice-datapath.path = 'datapath'"),
    ("node-agent/datapath", "sluice-datapath", ""),
    ("operator", "sluice-operator", "dependencies.sluice-balance.path = '../core/balance'"),
];

impl Project {
    fn with_suites() -> Project {
        let members = CRATES.map(|(directory, ..)| directory);
        let mut generated =
            vec![("Cargo.toml".to_owned(), format!("{MANIFEST}[workspace]\nmembers = {members:?}\n"))];
        for (directory, name, dependencies) in CRATES {
            let manifest = format!("{dependencies}\n{}", MANIFEST.replace("tiny", name));
            generated.push((format!("{directory}/Cargo.toml"), manifest));
            generated.push((format!("{directory}/src/lib.rs"), String::new()));
        }
        let mut files = vec![("Makefile", MAKEFILE), ("src/lib.rs", TESTS)];
        files.extend(generated.iter().map(|(name, text)| (name.as_str(), text.as_str())));
        let project = Project::with(&files);
        project.sh("echo true >../last").unwrap();
        project
    }

    /// Runs the release suites. Returns whether they have passed, and the sorted names of the targets and tests that ran.
    fn test_release(&self, preparation: &str, suites: &str) -> (bool, String) {
        let start =
            r#"setsid --wait sh -c 'echo $$ >../group; exec "$@"' sh "$ROOT/e2e/scripts/test-release.py""#;
        let result = self.sh(&format!(": >../ran; {preparation}; {start} {suites}"));
        println!("{result:?}");
        (result.is_ok(), self.sh("sort ../ran | xargs").unwrap().trim().to_owned())
    }
}

#[test]
fn a_release_run_resumes_and_repeats_nothing_that_has_passed() {
    let project = Project::with_suites();
    let interrupt = "echo 'kill -s INT -- -$(cat ../group); sleep 60' >../last";
    // The background suites come first, because the interruption could otherwise meet any of them.
    let background = project.test_release("true", "kernel-6.1 kernel-6.12 traffic-check simulation");
    assert_eq!(background, (true, "test-kernels test-kernels6.1 test-kernels6.12 test-simulation".into()));
    let preparation = format!("{interrupt}; touch ../test-apps-fails");
    let until_interrupted = "a b c docs test-apps test-cni";
    assert_eq!(project.test_release(&preparation, ""), (false, until_interrupted.into()));
    let narrowed = "rm ../test-apps-fails; echo false >../last; export TESTS=b_other";
    assert_eq!(project.test_release(narrowed, ""), (false, "c test-apps test-chaos test-dist".into()));
    assert_eq!(project.test_release("echo true >../last", ""), (true, "c".into()));
    assert_eq!(project.test_release("true", ""), (true, "".into()));

    assert_eq!(project.test_release("echo fix >new", ""), (false, "".into()));
    assert_eq!(project.test_release(COMMIT, "cni"), (true, "test-cni".into()));
    let status = project.sh(r#""$ROOT/e2e/scripts/test-release.py" --status"#).unwrap();
    assert_eq!(status.matches(" passed (").count(), 1, "{status}");
    assert_eq!(status.matches("its inputs changed").count(), 10, "{status}");
    // Only the suite `upgrade` has the previous release's programs, so a pass in `full` does not count for it.
    assert_eq!(project.test_release("true", "full"), (true, "a b c".into()));
    assert_eq!(project.test_release("true", "upgrade"), (true, "a".into()));
}

/// Edits each file in turn, and compares the suites that run again.
fn assert_repeated(edits: &[(&str, &str)]) {
    let project = Project::with_suites();
    assert_eq!(project.test_release("true", ""), (true, ALL_SUITES.into()));
    for &(file, repeated) in edits {
        let edit = format!("mkdir -p $(dirname {file}); echo >>{file}; {COMMIT}");
        assert_eq!(project.test_release(&edit, ""), (true, repeated.into()), "{file}");
    }
}

#[test]
fn an_edit_repeats_only_the_release_suites_that_read_the_file() {
    assert_repeated(&[
        ("CHANGELOG.md", "docs"),
        ("docs/design/balancer.md", "docs"),
        ("docs/performance/scaling.md", "docs"),
        ("charts/sluice/README.md", "b c docs"),
        ("docs/guides/writing-filters.md", "b c docs test-cni"),
        ("e2e/tests/kernels/bond.rs", "docs test-kernels test-kernels6.1 test-kernels6.12"),
        ("fuzz/src/lib.rs", "b c docs"),
        ("packaging/tests/deb.sh", "docs test-dist"),
        ("e2e/scripts/test-runner.sh", ALL_SUITES),
    ]);
}

#[test]
fn an_edit_of_a_crate_repeats_only_the_release_suites_that_run_it() {
    let all_but_the_simulation = ALL_SUITES.replace(" test-simulation", "");
    let end_to_end = all_but_the_simulation.replace(" test-dist", "");
    assert_repeated(&[
        ("cli/metallb/src/lib.rs", "b c docs test-dist"),
        ("cli/metallb/Cargo.toml", ALL_SUITES),
        ("core/balance/src/lib.rs", ALL_SUITES),
        ("ebpf/src/lib.rs", &all_but_the_simulation),
        ("e2e/frames/src/lib.rs", &end_to_end),
        ("e2e/bench/src/lib.rs", "b c docs"),
        ("e2e/simulation/src/lib.rs", "b c docs test-simulation"),
    ]);
}

/// The other tests would not notice that Sluice has renamed a crate.
#[test]
fn the_release_suites_name_crates_of_this_workspace() {
    let cache = tempfile::tempdir().unwrap();
    let mut script = Command::new(format!("{ROOT}/e2e/scripts/test-release.py"));
    let status = output(script.arg("--status").env("SLUICE_CACHE", cache.path()).current_dir(ROOT)).unwrap();
    assert!(status.contains("simulation    not run"), "{status}");
}
