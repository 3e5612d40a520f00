//! Runs Debian's p0f on a capture. The TCP source port of each frame identifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::BufWriter;
use std::process::{Command, Stdio};
use std::time::Duration;

use pcap_file::pcap::{PcapPacket, PcapWriter};
use tempfile::TempDir;

const PROGRAM: &str = "/usr/sbin/p0f";
const DATABASE: &str = "/etc/p0f/p0f.fp";

/// Returns the SYN signatures that Debian ships, as they are written.
pub fn shipped_signatures() -> Vec<String> {
    let database = fs::read_to_string(DATABASE).expect("Debian's p0f package is installed");
    let section = database.lines().skip_while(|line| *line != "[tcp:request]").skip(1);
    let settings = section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    settings.filter(|(key, _)| key.trim() == "sig").map(|(_, value)| value.trim().to_owned()).collect()
}

pub struct P0f(TempDir);

struct Observation {
    port: u16,
    /// The index of the signature that matched exactly.
    signature: Option<usize>,
    raw_signature: String,
}

impl P0f {
    pub fn new(frames: &[Vec<u8>]) -> P0f {
        let directory = TempDir::new().unwrap();
        let file = BufWriter::new(File::create(directory.path().join("capture")).unwrap());
        let mut writer = PcapWriter::new(file).unwrap();
        for frame in frames {
            writer
                .write_packet(&PcapPacket::new(Duration::from_secs(1), frame.len() as u32, frame).unwrap())
                .unwrap();
        }
        P0f(directory)
    }

    /// Returns the signature that p0f prints for each port from which it saw a SYN.
    pub fn raw_signatures(&self) -> BTreeMap<u16, String> {
        self.run(&[]).into_iter().map(|seen| (seen.port, seen.raw_signature)).collect()
    }

    /// Returns each pair of a port and the index of a signature that matches exactly.
    ///
    /// p0f reports only one match for a SYN, so each run gets at most one signature of each option layout.
    pub fn matches(&self, signatures: &[String]) -> BTreeSet<(u16, usize)> {
        let mut by_layout: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (index, signature) in signatures.iter().enumerate() {
            by_layout.entry(signature.split(':').nth(5)).or_default().push((index, signature.as_str()));
        }
        let round =
            |number: usize| by_layout.values().filter_map(|group| group.get(number).copied()).collect();
        let rounds = (0..).map(round).take_while(|round: &Vec<_>| !round.is_empty());
        rounds
            .flat_map(|round| self.run(&round))
            .filter_map(|seen| Some((seen.port, seen.signature?)))
            .collect()
    }

    fn run(&self, signatures: &[(usize, &str)]) -> Vec<Observation> {
        let entries =
            signatures.iter().map(|(index, text)| format!("label = s:unix:{index}:\nsig = {text}\n"));
        let database = format!("classes = unix\n[tcp:request]\n{}", entries.collect::<String>());
        let [database_path, log_path] = ["database", "log"].map(|name| self.0.path().join(name));
        fs::write(&database_path, database).unwrap();
        fs::write(&log_path, "").unwrap();
        let mut p0f = Command::new(PROGRAM);
        p0f.current_dir(&self.0).args(["-r", "capture", "-f", "database", "-o", "log"]);
        let output = p0f.stdout(Stdio::null()).output().expect("Debian's p0f package is installed");
        assert!(output.status.success(), "p0f failed on {signatures:?}: {output:?}");
        fs::read_to_string(log_path).unwrap().lines().filter_map(observation).collect()
    }
}

/// Reads a line such as `[…] mod=syn|cli=198.18.0.7/7|srv=…|subj=cli|os=12|dist=0|params=none|raw_sig=…`.
fn observation(line: &str) -> Option<Observation> {
    // p0f uses other names for the SYNs of its own probing tool.
    let (_, fields) = line.split_once("mod=syn|").or_else(|| line.split_once("mod=sendsyn probe|"))?;
    let field = |prefix: &str| fields.split('|').find_map(|field| field.strip_prefix(prefix)).unwrap();
    let label = if fields.contains("|app=") { "app=" } else { "os=" };
    Some(Observation {
        port: field("cli=").rsplit_once('/').unwrap().1.parse().unwrap(),
        signature: field(label).trim().parse().ok().filter(|_| !field("params=").contains("fuzzy")),
        raw_signature: field("raw_sig=").to_owned(),
    })
}
