//! Validates the settings of the action RateLimit.

use sluice_crds::{
    BanTime, LimitKey as ApiKey, MAX_BURST_SECONDS, MAX_BYTES_PER_SECOND, MAX_PACKETS_PER_SECOND,
    MIN_BYTES_BURST, PrefixLengths, RateLimit as ApiLimit,
};
use sluice_policy::{LimitKey, Rate, RateLimit};

use crate::error::Validator;

/// The result is meaningless if the validator has rejected a field.
pub(crate) fn admit(limit: &ApiLimit, path: &str, validator: &mut Validator) -> RateLimit {
    let ApiLimit {
        packets_per_second,
        packets_per_minute,
        packets_per_hour,
        bytes_per_second,
        burst,
        per,
        prefix,
        ban_for,
    } = limit;
    let rates = [
        ("packetsPerSecond", packets_per_second.map(Rate::PacketsPerSecond)),
        ("packetsPerMinute", packets_per_minute.map(Rate::PacketsPerMinute)),
        ("packetsPerHour", packets_per_hour.map(Rate::PacketsPerHour)),
        ("bytesPerSecond", bytes_per_second.map(Rate::BytesPerSecond)),
    ];
    let given: Vec<(&str, Rate)> =
        rates.into_iter().filter_map(|(field, rate)| Some((field, rate?))).collect();
    let rate = if let [(field, rate)] = given[..] {
        let max = if rate.counts_bytes() { MAX_BYTES_PER_SECOND } else { MAX_PACKETS_PER_SECOND };
        check_range(rate.amount(), 1, max, &format!("{path}.{field}"), validator);
        rate
    } else {
        let message = "exactly one rate is required: write packetsPerSecond, packetsPerMinute, packetsPerHour or bytesPerSecond";
        validator.reject(path, message);
        Rate::PacketsPerSecond(1)
    };
    if rate.counts_bytes() && *burst < MIN_BYTES_BURST {
        let message = "burst is smaller than a full-size frame, which would never pass: write at least 1518";
        validator.reject(path, message);
    }
    let max_burst = rate.amount().saturating_mul(MAX_BURST_SECONDS / rate.seconds()).max(1);
    // A rate of 0 was rejected above, and gives no useful limit for the burst.
    if rate.amount() != 0 {
        check_range(*burst, 1, max_burst, &format!("{path}.burst"), validator);
    }
    let per = key(per.unwrap_or_default(), prefix.as_ref(), path, validator);
    let ban_seconds = ban_for.as_ref().and_then(|time| ban_seconds(time, per, path, validator));
    RateLimit { rate, burst: *burst, per, ban_seconds }
}

fn ban_seconds(time: &BanTime, per: LimitKey, path: &str, validator: &mut Validator) -> Option<u32> {
    match per {
        LimitKey::Source => {}
        LimitKey::SourcePrefix { v4, v6 } => validator.require(
            v4 != 0 && v6 != 0,
            &format!("{path}.prefix"),
            "with a prefix length of 0, banFor would ban every address: write a longer prefix, or remove banFor",
        ),
        _ => validator.reject(path, "banFor needs a limit for each source: write per: Source or per: SourcePrefix, or remove banFor"),
    }
    if time.seconds().is_none() {
        let message = format!("\"{time}\" is not a time from 1s to 720h: write \"30s\", \"10m\" or \"24h\"");
        validator.reject(format!("{path}.banFor"), message);
    }
    time.seconds()
}

fn check_range(number: u64, min: u64, max: u64, path: &str, validator: &mut Validator) {
    if number < min || number > max {
        validator.reject(path, format!("{number} is out of range: write a number from {min} to {max}"));
    }
}

fn key(per: ApiKey, prefix: Option<&PrefixLengths>, path: &str, validator: &mut Validator) -> LimitKey {
    if prefix.is_some() && per != ApiKey::SourcePrefix {
        validator
            .reject(path, "prefix applies only to SourcePrefix: write per: SourcePrefix, or remove prefix");
    }
    let mut length = |given_length: Option<u8>, default, max, name| {
        let length = given_length.unwrap_or(default);
        check_range(length.into(), 0, max, &format!("{path}.prefix.{name}"), validator);
        length
    };
    match per {
        ApiKey::Rule => LimitKey::Rule,
        ApiKey::Source => LimitKey::Source,
        ApiKey::Destination => LimitKey::Destination,
        ApiKey::SourceMac => LimitKey::SourceMac,
        ApiKey::SourcePrefix => {
            let PrefixLengths { ipv4, ipv6 } = prefix.cloned().unwrap_or_default();
            LimitKey::SourcePrefix {
                v4: length(ipv4, PrefixLengths::DEFAULT_IPV4, 32, "ipv4"),
                v6: length(ipv6, PrefixLengths::DEFAULT_IPV6, 128, "ipv6"),
            }
        }
    }
}
