//! Tests every decoder of network input with slightly corrupted messages.
//!
//! A decoder must reject bad input promptly, with memory use proportional to the input size. `make soak` runs this test for
//! longer, and `make fuzz-decoders` runs coverage-guided fuzzing.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

#[path = "../../../operator/sets/tests/databases/mmdb_file.rs"]
mod mmdb_file;
mod mutate;
#[path = "../../../fuzz/src/lib.rs"]
mod readers;
mod targets;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use mutate::mutated;
use nix::sys::resource::{Resource, setrlimit};
use rand::SeedableRng;
use rand::rngs::StdRng;
use targets::{Target, targets};

/// The number of mutated inputs per target.
const MUTATIONS: u64 = 1_500;
/// Bytes of address space that decoding may add to the process. This is over 100 times the size of any example.
const MEMORY: u64 = 192 << 20;
/// The time limit for decoding one input on a busy machine.
const PATIENCE: Duration = Duration::from_secs(2);

/// Marks the child process that runs the decoders.
const IS_CHILD: &str = "SLUICE_DECODERS_CHILD";

fn decode_mutations() {
    let targets = targets();
    assert_eq!(
        targets.iter().map(|target| target.name).collect::<BTreeSet<_>>(),
        fuzzed(),
        "fuzz/fuzz_targets"
    );
    write_examples(&targets);
    bound_memory();
    let mutations = std::env::var("SLUICE_MUTATIONS").ok().and_then(|number| number.parse().ok());
    for target in targets {
        let (mut accepted, mut longest) = (0, Duration::ZERO);
        let mutations = mutations.unwrap_or(MUTATIONS);
        for seed in 0..mutations {
            let example = &target.examples[seed as usize % target.examples.len()];
            let input = mutated(&mut StdRng::seed_from_u64(seed), example, &target.examples);
            let begun = Instant::now();
            let read = catch_unwind(AssertUnwindSafe(|| (target.read)(&input)));
            longest = longest.max(begun.elapsed());
            let named = || format!("{}, seed {seed}: {}", target.name, hex::encode(&input));
            accepted += u64::from(read.unwrap_or_else(|_| panic!("{}", named())));
            assert!(longest < PATIENCE, "{longest:?} for {}", named());
        }
        println!("{}: {accepted} of {mutations} accepted, {longest:?} at most", target.name);
        for example in &target.examples {
            assert!((target.read)(example), "{}: the unmodified example must be accepted", target.name);
        }
    }
}

/// Names of the fuzz targets.
fn fuzzed() -> BTreeSet<&'static str> {
    let rows = include_str!("../../../fuzz/Cargo.toml").split("[[bin]]").skip(1);
    rows.map(|row| row.split('"').nth(1).unwrap()).collect()
}

/// Writes the seed corpus for `fuzz/run.sh`.
fn write_examples(targets: &[Target]) {
    let Some(place) = std::env::var_os("SLUICE_EXAMPLES").map(PathBuf::from) else { return };
    for target in targets {
        std::fs::create_dir_all(place.join(target.name)).unwrap();
        for (number, example) in target.examples.iter().enumerate() {
            std::fs::write(place.join(target.name).join(number.to_string()), example).unwrap();
        }
    }
}

fn bound_memory() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let size = status.lines().find_map(|line| line.strip_prefix("VmSize:")).unwrap();
    let kib: u64 = size.trim().trim_end_matches(" kB").parse().unwrap();
    let bound = (kib << 10) + MEMORY;
    setrlimit(Resource::RLIMIT_AS, bound, bound).unwrap();
    let beyond = Vec::<u8>::new().try_reserve_exact(MEMORY as usize);
    assert!(beyond.is_err(), "the memory limit is enforced");
}

mod slow {
    use super::*;

    /// The memory limit applies to a whole process, which `cargo test` shares between tests. The test therefore runs itself as a child.
    #[test]
    fn corrupt_input_is_handled_within_time_and_memory_limits() {
        if std::env::var_os(IS_CHILD).is_some() {
            return decode_mutations();
        }
        let thread = std::thread::current();
        let name = thread.name().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args([name, "--exact", "--nocapture"]).env(IS_CHILD, "1").output().unwrap();
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        print!("{stdout}");
        assert!(stdout.contains("ok. 1 passed"), "{}: {stderr}", output.status);
    }
}
