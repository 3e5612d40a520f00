//! Links a private, static copy of libpcap: the system's archive on Linux, and a build from source on macOS and Windows.
//!
//! The copy calls `shim/names.c` instead of the C library's resolver, so it never uses DNS or the files in /etc.
//! `shim/dbus.c` replaces its D-Bus capture code, which would need more libraries.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const ARCHIVE: &str = "libpcap.a";
const RESOLVER: [&str; 6] =
    ["getaddrinfo", "freeaddrinfo", "gethostbyname", "getnetbyname_r", "getprotobyname_r", "ether_hostton"];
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
    match env::var("CARGO_CFG_TARGET_OS")?.as_str() {
        "linux" => copy_system_archive(),
        system => compile_source(system == "windows"),
    }
}

fn compile_source(is_windows: bool) -> Result<()> {
    println!("cargo::rerun-if-env-changed=LIBPCAP_SOURCE");
    let source =
        env::var_os("LIBPCAP_SOURCE").map(PathBuf::from).filter(|source| source.join("gencode.c").is_file());
    let source =
        source.ok_or("Set LIBPCAP_SOURCE to the absolute path of the unpacked source of libpcap 1.10.3.")?;
    let folder = PathBuf::from(env::var("OUT_DIR")?);
    generate_parser(&source, &folder)?;

    let mut build = cc::Build::new();
    build.warnings(false).define("HAVE_CONFIG_H", None).include("shim").include(&folder).include(&source);
    build.files(SOURCES.map(|name| source.join(name).with_extension("c")));
    build.files([folder.join("grammar.c"), folder.join("scanner.c"), "shim/names.c".into()]);
    if is_windows {
        build.files(["charconv.c", "missing/win_asprintf.c"].map(|name| source.join(name)));
    }
    // The `pcap` crate asks the linker for a library of this name.
    Ok(build.try_compile(if is_windows { "wpcap" } else { "pcap" })?)
}

fn generate_parser(source: &Path, folder: &Path) -> Result<()> {
    let grammar = fs::read_to_string(source.join("grammar.y.in"))?;
    fs::write(folder.join("grammar.y"), grammar.replace("@REENTRANT_PARSER@", "%pure-parser"))?;
    run(Command::new("bison").current_dir(folder).args([
        "-p",
        "pcap_",
        "-d",
        "-o",
        "grammar.c",
        "grammar.y",
    ]))?;
    let options = ["-Ppcap_", "--header-file=scanner.h", "--nounput", "-oscanner.c"];
    run(Command::new("flex").current_dir(folder).args(options).arg(source.join("scanner.l")))?;
    Ok(())
}

fn copy_system_archive() -> Result<()> {
    let mut build = cc::Build::new();
    let original = find_archive(&build)?;
    let folder = PathBuf::from(env::var("OUT_DIR")?);
    let copy = folder.join("libsluice_libpcap.a");

    let renames = RESOLVER.map(|name| format!("--redefine-sym={name}=sluice_{name}"));
    run(Command::new("objcopy").args(renames).arg(&original).arg(&copy))?;
    let members = run(build.get_archiver().arg("t").arg(&copy))?;
    for member in members.lines().filter(|member| member.starts_with("pcap-dbus.")) {
        run(build.get_archiver().arg("d").arg(&copy).arg(member))?;
    }
    let shims = build.files(["shim/names.c", "shim/dbus.c"]).try_compile_intermediates()?;
    run(build.get_archiver().arg("rs").arg(&copy).args(shims))?;

    println!("cargo::rerun-if-changed={}", original.display());
    println!("cargo::rustc-link-search=native={}", folder.display());
    // The `pcap` crate also names the system's library. The whole copy comes first, so the linker takes nothing from that one.
    println!("cargo::rustc-link-lib=static:+whole-archive=sluice_libpcap");
    Ok(())
}

fn find_archive(build: &cc::Build) -> Result<PathBuf> {
    println!("cargo::rerun-if-env-changed=LIBPCAP_LIBDIR");
    let path = match env::var_os("LIBPCAP_LIBDIR") {
        Some(folder) => PathBuf::from(folder).join(ARCHIVE),
        None => run(build.try_get_compiler()?.to_command().arg(format!("-print-file-name={ARCHIVE}")))?
            .trim()
            .into(),
    };
    if path.is_file() {
        return Ok(path);
    }
    Err(format!(
        "The static library {ARCHIVE} is missing. Run `./setup.sh build` or `apt-get install libpcap0.8-dev`, \
         or set LIBPCAP_LIBDIR to a directory that has {ARCHIVE} 1.10."
    )
    .into())
}

/// Returns the command's output.
fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command
        .output()
        .map_err(|error| format!("{program} does not run ({error}). Install it, or run `./setup.sh`."))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
