//! Compiles the kernel program (`ebpf/`) and puts its object where `object.rs` embeds it.

use std::env;
use std::error::Error;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use object::build::elf::{Builder, SectionData};
use object::elf::SHT_STRTAB;

const TARGET: &str = "bpfel-unknown-none";

const FLAGS: [&str; 3] = [
    "-Clink-arg=--btf",
    "-Cdebuginfo=2",
    // Packet fields are unaligned, and without this feature each byte needs its own load. The kernel accepts
    // unaligned access on every CPU that Sluice is built for.
    "-Ctarget-feature=+allows-misaligned-mem-access",
];

fn main() {
    let manifest = PathBuf::from(required("CARGO_MANIFEST_DIR"));
    let out = PathBuf::from(required("OUT_DIR"));
    let ebpf = manifest.join("../../ebpf");
    for path in ["src", "abi/src", "Cargo.toml", "abi/Cargo.toml", "../Cargo.lock"] {
        println!("cargo::rerun-if-changed={}", ebpf.join(path).display());
    }
    for name in ["BPF_CARGO", "BPF_RUSTC"] {
        println!("cargo::rerun-if-env-changed={name}");
    }
    let toolchain = Toolchain::find(&manifest.join("../../packaging/toolchain.sh"))
        .unwrap_or_else(|reason| fail(&reason));
    // OUT_DIR is PROFILE/build/PACKAGE/HASH/out, and differs between build, clippy and doc. They share one inner build.
    let shared = out.ancestors().nth(4).unwrap_or(&out).join("bpf");
    for (features, name) in [("", "sluice.o"), ("tc", "sluice_tc.o")] {
        let object = build(&toolchain, &ebpf, &shared, features);
        if let Err(error) = copy_stripped(&object, &out.join(name)) {
            fail(&format!("{}: {error}", object.display()));
        }
    }
}

/// A Rust toolchain with the sources of `core`, and a linker that reads its version of LLVM bitcode.
struct Toolchain {
    cargo: String,
    rustc: String,
    linker: String,
}

impl Toolchain {
    /// Returns the pinned toolchain that `script` installs, unless `BPF_RUSTC` names another compiler.
    fn find(script: &Path) -> Result<Toolchain, String> {
        if let Ok(rustc) = env::var("BPF_RUSTC") {
            let cargo = env::var("BPF_CARGO").unwrap_or_else(|_| "cargo".into());
            return Ok(Toolchain { cargo, rustc, linker: "bpf-linker".into() });
        }
        println!("cargo::rerun-if-changed={}", script.display());
        let output = Command::new(script).arg("directory").output();
        let output = output.map_err(|error| format!("{}: {error}", script.display()))?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).trim().into());
        }
        let directory = String::from_utf8_lossy(&output.stdout);
        let program = |name| format!("{}/bin/{name}", directory.trim_end());
        Ok(Toolchain { cargo: program("cargo"), rustc: program("rustc"), linker: program("bpf-linker") })
    }
}

fn build(toolchain: &Toolchain, ebpf: &Path, target_dir: &Path, features: &str) -> PathBuf {
    let mut command = Command::new(&toolchain.cargo);
    // The outer build sets these for the host target. Clippy's wrapper would make the inner build fail.
    for name in [
        "CARGO",
        "CARGO_BUILD_TARGET",
        "CARGO_UNSTABLE_BUILD_STD",
        "CLIPPY_ARGS",
        "LD_LIBRARY_PATH",
        "RUSTC_WORKSPACE_WRAPPER",
        "RUSTC_WRAPPER",
        "RUSTFLAGS",
        "RUSTUP_TOOLCHAIN",
    ] {
        command.env_remove(name);
    }
    command
        .current_dir(ebpf)
        .args(["build", "--locked", "--release", "-Zbuild-std=core", "--target", TARGET, "--target-dir"])
        .arg(target_dir)
        .args(["--features", features])
        .env("RUSTC", &toolchain.rustc)
        .env("CARGO_TARGET_BPFEL_UNKNOWN_NONE_LINKER", &toolchain.linker)
        // -Zbuild-std is unstable. This enables it on a stable compiler of known version, without a nightly.
        .env("RUSTC_BOOTSTRAP", "1")
        .env("CARGO_ENCODED_RUSTFLAGS", FLAGS.join("\x1f"))
        // The verifier checks the optimised code, so every build must produce the same code.
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "3")
        .env("CARGO_PROFILE_RELEASE_DEBUG", "2")
        .env("CARGO_PROFILE_RELEASE_LTO", "true")
        .env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "1");
    match command.status() {
        Ok(status) if status.success() => target_dir.join(TARGET).join("release/sluice-ebpf"),
        Ok(status) => fail(&format!("building the kernel program with {} failed: {status}", toolchain.cargo)),
        Err(error) => fail(&format!("{}: {error}. Run `./setup.sh build`.", toolchain.cargo)),
    }
}

/// Copies the object without its DWARF and its line info. The kernel needs neither, and they would take most of the agent's memory,
/// because the parser copies the line info of a section for each of its functions.
fn copy_stripped(from: &Path, to: &Path) -> Result<(), Box<dyn Error>> {
    /// The field `line_info_len` of `struct btf_ext_header`.
    const LINE_INFO_LENGTH: Range<usize> = 20..24;
    let bytes = std::fs::read(from)?;
    let mut elf = Builder::read(&*bytes)?;
    for section in &mut elf.sections {
        let name = section.name.trim_prefix(b".rel");
        section.delete = name.starts_with(b".debug_") || &*section.name == b".rel.BTF.ext";
        if let (b".BTF.ext", SectionData::Data(data)) = (&*section.name, &mut section.data) {
            data.to_mut()[LINE_INFO_LENGTH].fill(0);
        }
    }
    // The linker keeps the sections' names among those of the symbols, and the writer cannot do that.
    let names = elf.sections.add();
    names.name = ".shstrtab".into();
    names.sh_type = SHT_STRTAB;
    names.data = SectionData::SectionString;
    let mut stripped = Vec::new();
    elf.write(&mut stripped)?;
    Ok(std::fs::write(to, stripped)?)
}

fn required(name: &str) -> String {
    env::var(name).unwrap_or_else(|_| fail(&format!("cargo did not set {name}")))
}

/// Fails the build with a message and no backtrace.
fn fail(reason: &str) -> ! {
    println!("cargo::error={reason}");
    std::process::exit(1);
}
