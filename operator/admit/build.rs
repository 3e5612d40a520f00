//! Links a private, static copy of the system's libpcap.
//!
//! The copy calls `shim/names.c` instead of the C library's resolver, so it never uses DNS or the files in /etc.
//! `shim/dbus.c` replaces its D-Bus capture code, which would need more libraries.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

const ARCHIVE: &str = "libpcap.a";
const RESOLVER: [&str; 6] =
    ["getaddrinfo", "freeaddrinfo", "gethostbyname", "getnetbyname_r", "getprotobyname_r", "ether_hostton"];

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let Err(error) = link() else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

fn link() -> Result<()> {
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

    println!("cargo::rerun-if-changed=shim");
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
        .map_err(|error| format!("{program} does not run ({error}). Install gcc and binutils."))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
