//! Checks the prerequisites for loading a program: kernel, capabilities and the bpf file system.

use std::fs;
use std::path::Path;

use aya::programs::ProgramType;
use aya::sys::{BpfHelper, is_helper_supported};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};
use nix::sys::utsname::uname;

use crate::bpf;
use crate::error::{Context, Error, Result};

/// The newest helpers that the XDP program calls. Linux gained them together with multi-buffer XDP, after the links, batched map
/// operations and atomic instructions that Sluice also needs.
const REQUIRED_HELPERS: [(BpfHelper, &str); 4] = [
    (BpfHelper::BPF_FUNC_loop, "bpf_loop"),
    (BpfHelper::BPF_FUNC_xdp_get_buff_len, "bpf_xdp_get_buff_len"),
    (BpfHelper::BPF_FUNC_xdp_load_bytes, "bpf_xdp_load_bytes"),
    (BpfHelper::BPF_FUNC_xdp_store_bytes, "bpf_xdp_store_bytes"),
];

const CAP_NET_ADMIN: u32 = 12;
const CAP_SYS_ADMIN: u32 = 21;
const CAP_PERFMON: u32 = 38;
const CAP_BPF: u32 = 39;

/// Checks capabilities, kernel features and the bpf file system. The error for the first failure says how to fix it.
pub fn check(bpffs: &Path) -> Result<()> {
    // Probing the kernel needs the capabilities.
    check_privileges()?;
    // A probe that fails proves nothing. Loading the program then reports the cause.
    check_kernel(|helper| is_helper_supported(ProgramType::Xdp, helper).unwrap_or(true))?;
    check_bpffs(bpffs)
}

/// Checks for the required helpers. It ignores the version number: distributions such as RHEL 9 backport BPF features to an old
/// one.
fn check_kernel(has_helper: impl Fn(BpfHelper) -> bool) -> Result<()> {
    let missing = REQUIRED_HELPERS.into_iter().filter(|(helper, _)| !has_helper(*helper));
    let missing: Vec<_> = missing.map(|(_, name)| name).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let names = uname().map_err(std::io::Error::from).context(|| "uname".into())?;
    Err(Error::KernelTooOld { release: names.release().to_string_lossy().into_owned(), missing })
}

/// Explains why the kernel has rejected the program of an empty plan. A missing file alone is no error, because a container may hide it.
pub fn explain_first_load(error: Error) -> Error {
    blame_btf(error, Path::new("/sys/kernel/btf/vmlinux"))
}

fn blame_btf(error: Error, btf: &Path) -> Error {
    if !matches!(error, Error::VerifierRefused { .. }) || btf.try_exists().unwrap_or(true) {
        return error;
    }
    tracing::debug!(%error, "a kernel without BTF has rejected the program");
    Error::KernelBtfMissing
}

fn check_privileges() -> Result<()> {
    let status = fs::read_to_string("/proc/thread-self/status")
        .context(|| "reading /proc/thread-self/status".into())?;
    let missing = missing_privileges(&status);
    if missing.is_empty() { Ok(()) } else { Err(Error::NoPrivilege { missing }) }
}

fn missing_privileges(status: &str) -> Vec<&'static str> {
    let effective = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok())
        .unwrap_or(0);
    let has = |capability: u32| effective & (1 << capability) != 0;
    let is_admin = has(CAP_SYS_ADMIN);

    let mut missing = Vec::new();
    if !has(CAP_BPF) && !is_admin {
        missing.push("CAP_BPF");
    }
    if !has(CAP_NET_ADMIN) {
        missing.push("CAP_NET_ADMIN");
    }
    if !has(CAP_PERFMON) && !is_admin {
        missing.push("CAP_PERFMON");
    }
    missing
}

/// The directory may not exist yet, so this checks its nearest existing ancestor.
pub fn check_bpffs(bpffs: &Path) -> Result<()> {
    let existing = bpffs.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let file_system = statfs(existing)
        .map_err(std::io::Error::from)
        .context(|| format!("statfs {}", existing.display()))?;
    if file_system.filesystem_type() == BPF_FS_MAGIC {
        return Ok(());
    }
    Err(Error::BpffsMissing { path: bpffs.to_owned() })
}

/// Whether the kernel supports tcx, which the tc hooks and marks need. It is a build option since Linux 6.6.
///
/// The probe queries interface 0, which never exists. Only a kernel that knows the attach type returns
/// `ENODEV`.
pub fn tcx() -> bool {
    bpf::tcx_programs(0, bpf::ATTACH_TCX_INGRESS)
        .is_err_and(|error| error.raw_os_error() == Some(libc::ENODEV))
}

#[cfg(test)]
mod tests {
    use sluice_problem::Reason;

    use super::*;

    #[test]
    fn a_rejection_names_missing_btf_only_if_it_is_missing() {
        let message =
            |btf| blame_btf(Error::VerifierRefused { detail: "R1".into() }, Path::new(btf)).to_string();
        assert!(message("/proc/no-btf").contains("CONFIG_DEBUG_INFO_BTF=y"));
        assert!(message("/proc").ends_with("R1"));
    }

    #[test]
    fn a_kernel_is_rejected_for_the_helpers_that_it_lacks() {
        check_kernel(|_| true).expect("every helper is there");
        let error = check_kernel(|helper| helper == BpfHelper::BPF_FUNC_loop).expect_err("Linux 5.17");
        assert_eq!(error.reason(), Reason::KernelTooOld);
        let text = error.to_string();
        assert!(text.contains("is too old: Sluice needs 6.1 or later"), "{text}");
        assert!(text.contains("bpf_xdp_load_bytes") && !text.contains("bpf_loop"), "{text}");
    }

    #[test]
    fn each_missing_capability_is_named() {
        assert_eq!(missing_privileges("CapEff:\t000001ffffffffff\n"), Vec::<&str>::new());
        assert_eq!(missing_privileges("CapEff:\t0000000000201000\n"), Vec::<&str>::new());
        assert_eq!(missing_privileges("CapEff:\t0000008000001000\n"), ["CAP_PERFMON"]);
        assert_eq!(
            missing_privileges("CapEff:\t0000000000000000\n"),
            ["CAP_BPF", "CAP_NET_ADMIN", "CAP_PERFMON"]
        );
    }

    #[test]
    fn a_directory_outside_bpffs_is_rejected() {
        let error = check_bpffs(Path::new("/proc/sluice")).expect_err("procfs is not a bpffs");
        assert_eq!(error.reason(), Reason::BpffsMissing);
        assert!(error.to_string().contains("mount -t bpf"));
    }
}
