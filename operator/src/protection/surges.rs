//! Decides which doubtful records are announced. A surge may be a real crowd, so its service gets one message and no follow-up.

use std::collections::BTreeMap;

use ipnet::IpNet;
use sluice_flood::mitigation::Mitigation;

/// A service's next surge is announced only after this time without one.
const QUIET_MS: i64 = 3_600_000;

/// A target with its protocol and port. A surge often has a record for new flows and another for requests.
type Service = (IpNet, Option<(Option<u8>, Option<u16>)>);

/// When each service last had a surge.
#[derive(Default)]
pub struct Surges(BTreeMap<Service, i64>);

impl Surges {
    /// Takes a doubtful record that has changed. Returns true if it proposes a limit for a new surge.
    pub fn is_news(&mut self, record: &Mitigation, now: i64) -> bool {
        if !record.is_limit() {
            return false;
        }
        self.0.retain(|_, seen_at| now - *seen_at < QUIET_MS);
        let service = (record.target, record.patterns.first().map(|pattern| pattern.service()));
        let is_first = self.0.insert(service, now).is_none();
        is_first && record.revision == 1 && record.is_active()
    }
}
