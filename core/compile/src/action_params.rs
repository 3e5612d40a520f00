//! Compiles the parameters of the RateLimit and Mark actions.

use sluice_abi::{COST_DIGITS, Limit, LimitKey as Key, Mark, UNITS_PER_NS};
use sluice_policy::{Action, LimitKey, RateLimit};

use crate::flatten::{Flat, Matcher};

const UNITS_PER_SECOND: u128 = UNITS_PER_NS as u128 * 1_000_000_000;

#[derive(Default)]
pub struct Settings {
    pub limits: Vec<Limit>,
    /// The position of each limit that bans, with the seconds of its ban.
    pub bans: Vec<(u16, u32)>,
    pub marks: Vec<Mark>,
}

/// Builds one setting for each rule that needs one, and stores its index in all entries of the rule.
pub fn settings(flat: &mut Flat) -> Settings {
    let mut settings = Settings::default();
    let mut previous_rule = None;
    let mut previous_setting = 0;
    for (entry, matcher) in flat.entries.iter_mut().zip(&flat.matchers) {
        let Matcher::Rule(rule) = matcher else { continue };
        let current_rule = Some((entry.filter, entry.rule));
        // A split rule has several adjacent entries, which share one setting.
        if current_rule == previous_rule {
            entry.setting = previous_setting;
            continue;
        }
        match &rule.action {
            Action::RateLimit(rate) => {
                entry.setting = settings.limits.len() as u16;
                settings.limits.push(limit(rate));
                settings.bans.extend(rate.ban_seconds.map(|seconds| (entry.setting, seconds)));
            }
            Action::Mark(mark) => {
                entry.setting = settings.marks.len() as u16;
                settings.marks.push(Mark { value: mark.value, mask: mark.mask });
            }
            Action::Pass
            | Action::Drop
            | Action::Reject
            | Action::Next
            | Action::Count
            | Action::Challenge
            | Action::Redirect(_)
            | Action::Shape(_) => {}
        }
        previous_rule = current_rule;
        previous_setting = entry.setting;
    }
    settings
}

fn limit(RateLimit { rate, burst, per, .. }: &RateLimit) -> Limit {
    // The time in which the rate earns `amount` packets or bytes, as a fixed-point number with `fraction_bits`.
    let time_to_earn = |amount: u64, fraction_bits: u32| {
        let units = (UNITS_PER_SECOND << fraction_bits) * u128::from(amount) * u128::from(rate.seconds())
            / u128::from(rate.amount().max(1));
        u64::try_from(units).unwrap_or(u64::MAX)
    };
    // The masked key selects the bucket. With a mask of 0, all packets of the rule share one bucket.
    let (key, mask_v4, mask) = match *per {
        LimitKey::Rule => (Key::Source, 0, 0),
        LimitKey::Source => (Key::Source, u64::MAX, prefix_mask_v6(LimitKey::SOURCE_LENGTH_V6)),
        LimitKey::SourcePrefix { v4, v6 } => (Key::Source, prefix_mask_v4(v4), prefix_mask_v6(v6)),
        LimitKey::Destination => (Key::Destination, u64::MAX, u128::MAX),
        LimitKey::SourceMac => (Key::SourceMac, u64::MAX, u128::MAX),
    };
    Limit {
        cost: time_to_earn(1, COST_DIGITS),
        burst: time_to_earn(*burst, 0),
        mask_v4,
        mask: [(mask >> 64) as u64, mask as u64],
        key: key as u32,
        bytes: rate.counts_bytes().into(),
    }
}

/// Returns a prefix mask for the low half of an IPv4-mapped address.
fn prefix_mask_v4(length: u8) -> u64 {
    u64::MAX.checked_shl(32 - u32::from(length.min(32))).unwrap_or(0)
}

fn prefix_mask_v6(length: u8) -> u128 {
    u128::MAX.checked_shl(128 - u32::from(length.min(128))).unwrap_or(0)
}
