//! Explains why steering rules were not programmed, and how to fix it.

use std::{fmt, io};

use super::driver::Feature;

/// Steering rules that could not be programmed. The message names the rule, the driver, its answer and the fix.
#[derive(Debug)]
pub struct NtupleError {
    pub(super) interface: String,
    pub(super) driver: Option<String>,
    pub(super) ntuple: Option<Feature>,
    pub(super) failure: Box<Failure>,
    pub(super) installed: Vec<u32>,
}

#[derive(Debug)]
pub(super) struct Failure {
    /// `None` if the failure concerns no wanted rule.
    pub rule: Option<String>,
    pub cause: Cause,
    /// The error that stopped the restoration of the previous filters.
    pub rollback: Option<io::Error>,
}

#[derive(Debug)]
pub(super) enum Cause {
    Invalid(&'static str),
    Read(io::Error),
    NoQueue { queue: u32, queues: u64 },
    Conflict { location: u32 },
    Full { wanted: usize, room: usize },
    Insert { answer: io::Error, has_partial_mask: bool },
    Remove { answer: io::Error, location: u32 },
}

impl NtupleError {
    /// Returns the locations that Sluice owns after the failure. Persist them like a result: a driver that chooses locations
    /// may have moved the restored filters.
    pub fn installed(&self) -> &[u32] {
        &self.installed
    }

    fn problem_and_fix(&self) -> String {
        let interface = &self.interface;
        let list = format!("`ethtool -n {interface}`");
        match &self.failure.cause {
            Cause::Invalid(reason) => format!("{reason}; correct the rule"),
            Cause::NoQueue { queue, queues } => format!(
                "queue {queue} does not exist; choose a queue below {queues}, or add queues with `ethtool -L {interface} combined COUNT`"
            ),
            Cause::Conflict { location } => format!(
                "another owner's filter matches the same packets; remove the rule, or run `ethtool -N {interface} delete {location}`"
            ),
            Cause::Full { wanted, room } => format!(
                "the filter table has room for {room} of {wanted} filters; remove steering rules, or other filters that {list} shows"
            ),
            Cause::Read(answer) => {
                let fix = self.general_fix(answer).unwrap_or_else(|| format!("check that {list} works"));
                format!("the driver answered \"{answer}\"; {fix}")
            }
            Cause::Insert { answer, has_partial_mask } => {
                format!("the driver answered \"{answer}\"; {}", self.insert_fix(answer, *has_partial_mask))
            }
            Cause::Remove { answer, location } => {
                let fix = self
                    .general_fix(answer)
                    .unwrap_or_else(|| format!("run `ethtool -N {interface} delete {location}`"));
                format!("the driver answered \"{answer}\" to the removal of filter {location}; {fix}")
            }
        }
    }

    /// Returns the fix for an answer that does not depend on the filter.
    fn general_fix(&self, answer: &io::Error) -> Option<String> {
        let interface = &self.interface;
        match (answer.raw_os_error()?, self.ntuple) {
            (libc::ENODEV, _) => Some("check the name of the interface".into()),
            (libc::EOPNOTSUPP | libc::EPERM, Some(Feature::Off)) => {
                Some(format!("ntuple filters are off, so run `ethtool -K {interface} ntuple on`"))
            }
            (libc::EOPNOTSUPP, Some(Feature::Unavailable)) => {
                Some("it has no ntuple filters, so remove spec.steering or select another interface".into())
            }
            (libc::EPERM, _) => Some("give the agent CAP_NET_ADMIN".into()),
            (libc::EAGAIN | libc::EBUSY | libc::ENETDOWN, _) => {
                Some("the interface is down or resetting, so check `ip link`".into())
            }
            _ => None,
        }
    }

    fn insert_fix(&self, answer: &io::Error, has_partial_mask: bool) -> String {
        let list = format!("`ethtool -n {}`", self.interface);
        self.general_fix(answer).unwrap_or_else(|| match answer.raw_os_error() {
            Some(libc::ENOSPC | libc::ENOMEM) => {
                format!("the filter table is full, so remove steering rules, or other filters that {list} shows")
            }
            Some(libc::EEXIST) => format!("remove the conflicting filter that {list} shows"),
            _ if has_partial_mask => {
                "many NICs support no address masks, so use single addresses; the kernel log (dmesg) may have details".into()
            }
            _ => "the NIC may not support these fields or this IP family, or may need the same fields in all filters; \
                  the kernel log (dmesg) may have details"
                .into(),
        })
    }
}

impl fmt::Display for NtupleError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.failure.rule {
            Some(rule) => write!(formatter, "cannot program steering rule {rule} on {}", self.interface)?,
            None => write!(formatter, "cannot remove old steering rules from {}", self.interface)?,
        }
        if let Some(driver) = &self.driver {
            write!(formatter, " (driver {driver})")?;
        }
        write!(formatter, ": {}", self.problem_and_fix())?;
        if let Some(answer) = &self.failure.rollback {
            write!(formatter, "; restoring the previous filters also failed with \"{answer}\"")?;
        }
        Ok(())
    }
}

impl std::error::Error for NtupleError {}

impl Cause {
    pub fn of(self, rule: Option<&str>) -> Box<Failure> {
        Box::new(Failure { rule: rule.map(str::to_owned), cause: self, rollback: None })
    }
}
