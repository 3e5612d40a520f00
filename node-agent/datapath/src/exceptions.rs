//! Counts this node's XDP exceptions and failed transmissions by reason.
//!
//! The counters use raw tracepoints, which need `CAP_BPF` and `CAP_PERFMON` but no tracefs. A kernel in lockdown mode may still
//! reject them; nothing else depends on them.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};

use aya::maps::MapData;
use nix::errno::Errno;
use sluice_abi::{
    ERRNOS, EXCEPTION_ACTIONS, EXCEPTION_FORWARD, EXCEPTION_REDIRECT, EXCEPTION_TRANSMIT, EXCEPTIONS,
};

use crate::error::{Context, Error, Result};
use crate::load::{TracePrograms, load_trace_programs};
use crate::records::records;
use crate::{bpf, counters};

/// Counts exceptions until it is dropped.
pub struct Exceptions {
    counts: MapData,
    _links: Vec<OwnedFd>,
}

impl Exceptions {
    pub fn attach() -> Result<Exceptions> {
        let TracePrograms { counts, programs } = load_trace_programs().map_err(Error::from)?;
        let attach = |(name, program): (&'static str, OwnedFd)| {
            bpf::raw_tracepoint_open(name, program.as_fd())
                .context(|| format!("attaching to the trace point {name}"))
        };
        let links = programs.into_iter().map(attach).collect::<Result<_>>()?;
        Ok(Exceptions { counts, _links: links })
    }

    /// Returns the counts by reason. The common reasons are included even if their count is zero.
    pub fn read(&self) -> Result<BTreeMap<String, u64>> {
        let cpus = counters::cpus()?;
        let elements = bpf::per_cpu_elements(self.counts.fd().as_fd(), 0, EXCEPTIONS, cpus)
            .context(|| "reading the exceptions".into())?;
        let mut counts: BTreeMap<String, u64> = COMMON_REASONS.map(|reason| (reason.to_owned(), 0)).into();
        for (index, element) in (0..).zip(&elements) {
            let count: u64 = records::<u64>(element).sum();
            if count > 0 {
                *counts.entry(reason(index)).or_default() += count;
            }
        }
        Ok(counts)
    }
}

const COMMON_REASONS: [&str; 5] = ["aborted", "tx", "redirect", "transmit", "forward"];

/// Returns the name of the counter at this index.
fn reason(index: u32) -> String {
    // Each kind of exception has `ERRNOS` consecutive counters.
    let number = index % ERRNOS;
    let kind = index - number;
    let name = match kind {
        EXCEPTION_ACTIONS => return action(number).to_owned(),
        EXCEPTION_TRANSMIT => "transmit",
        EXCEPTION_FORWARD => "forward",
        EXCEPTION_REDIRECT => "redirect",
        _ => "unknown",
    };
    match number {
        // The exception has no error number.
        0 => name.to_owned(),
        number => format!("{name}_{:?}", Errno::from_raw(number as i32)).to_lowercase(),
    }
}

/// Names a value of `enum xdp_action`.
fn action(number: u32) -> &'static str {
    match number {
        0 => "aborted",
        1 => "drop",
        2 => "pass",
        3 => "tx",
        4 => "redirect",
        _ => "unknown_action",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_names_what_failed_and_why() {
        let reasons = [
            EXCEPTION_ACTIONS,
            EXCEPTION_ACTIONS + 9,
            EXCEPTION_TRANSMIT,
            EXCEPTION_TRANSMIT + 6,
            EXCEPTION_FORWARD + 28,
            EXCEPTION_REDIRECT + 22,
        ];
        assert_eq!(
            reasons.map(reason),
            ["aborted", "unknown_action", "transmit", "transmit_enxio", "forward_enospc", "redirect_einval"]
        );
    }
}
