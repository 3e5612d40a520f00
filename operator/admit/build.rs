//! Compiles a private, static copy of libpcap from its source.
//!
//! The copy calls `shim/names.c` instead of the C library's resolver, so it never uses DNS or the files in /etc.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const TOOLCHAIN: &str = "../../packaging/toolchain.sh";
/// The files of libpcap 1.10.3 that its compiler needs. `pcap-null` is the backend that cannot capture.
const SOURCES: [&str; 13] = [
    "bpf_filter",
    "fmtutils",
    "gencode",
    "nametoaddr",
    "optimize",
    "pcap",
    "pcap-common",
    "pcap-null",
    "pcap-usb-linux-common",
    "pcap-util",
    "savefile",
    "sf-pcap",
    "sf-pcapng",
];

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let Err(error) = link() else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

fn link() -> Result<()> {
    println!("cargo::rerun-if-changed=shim");
    let (source, tools) = find_source()?;
    let folder = PathBuf::from(env::var("OUT_DIR")?);
    generate_parser(&source, &tools, &folder)?;

    let mut build = cc::Build::new();
    build.warnings(false).define("HAVE_CONFIG_H", None).include("shim").include(&folder).include(&source);
    build.files(SOURCES.map(|name| source.join(name).with_extension("c")));
    build.files([folder.join("grammar.c"), folder.join("scanner.c"), "shim/names.c".into()]);
    let system = env::var("CARGO_CFG_TARGET_OS")?;
    if system == "windows" {
        build.files(["charconv.c", "missing/win_asprintf.c"].map(|name| source.join(name)));
    } else if system == "linux" {
        build.files(["missing/strlcat.c", "missing/strlcpy.c"].map(|name| source.join(name)));
        // The system may have a libpcap too. The whole copy comes first, so the linker takes nothing from that one.
        build.link_lib_modifier("+whole-archive");
    }
    // Without optimisation, libpcap needs several times the time and stack for a long expression.
    build.std("gnu11").opt_level(2);
    // The `pcap` crate asks the linker for a library of this name.
    Ok(build.try_compile(if system == "windows" { "wpcap" } else { "pcap" })?)
}

/// Returns the directory of libpcap's source and that of flex and bison. The second is empty if they come from the PATH.
fn find_source() -> Result<(PathBuf, PathBuf)> {
    println!("cargo::rerun-if-env-changed=LIBPCAP_SOURCE");
    match env::var_os("LIBPCAP_SOURCE").map(PathBuf::from) {
        Some(source) if source.join("gencode.c").is_file() => Ok((source, PathBuf::new())),
        None if cfg!(target_os = "linux") => {
            println!("cargo::rerun-if-changed={TOOLCHAIN}");
            let toolchain = PathBuf::from(run(Command::new(TOOLCHAIN).arg("directory"))?.trim_end());
            Ok((toolchain.join("libpcap"), toolchain.join("bin")))
        }
        _ => Err("Set LIBPCAP_SOURCE to the absolute path of the unpacked source of libpcap 1.10.3.".into()),
    }
}

fn generate_parser(source: &Path, tools: &Path, folder: &Path) -> Result<()> {
    let tool = |name| {
        let mut command = Command::new(tools.join(name));
        command.current_dir(folder).env("M4", tools.join("m4"));
        command
    };
    let grammar = fs::read_to_string(source.join("grammar.y.in"))?;
    fs::write(folder.join("grammar.y"), grammar.replace("@REENTRANT_PARSER@", "%pure-parser"))?;
    run(tool("bison").args(["-p", "pcap_", "-d", "-o", "grammar.c", "grammar.y"]))?;
    let options = ["-Ppcap_", "--header-file=scanner.h", "--nounput", "-oscanner.c"];
    run(tool("flex").args(options).arg(source.join("scanner.l")))?;
    Ok(())
}

/// Returns the command's output.
fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| {
        format!("{program} does not run ({error}). Install it, or run `./setup.sh build`.")
    })?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
