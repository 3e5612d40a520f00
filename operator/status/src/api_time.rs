//! Converts times to and from the Kubernetes API's type, which wraps another major version of jiff.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub fn to_api_time(time: Timestamp) -> Time {
    let converted = k8s_openapi::jiff::Timestamp::from_nanosecond(time.as_nanosecond());
    Time(converted.expect("both versions have the same range"))
}

pub fn from_api_time(time: &Time) -> Timestamp {
    Timestamp::from_nanosecond(time.0.as_nanosecond()).expect("both versions have the same range")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_survives_the_conversion() {
        for time in [Timestamp::MIN, Timestamp::UNIX_EPOCH, Timestamp::MAX] {
            assert_eq!(from_api_time(&to_api_time(time)), time);
        }
        for time in [k8s_openapi::jiff::Timestamp::MIN, k8s_openapi::jiff::Timestamp::MAX] {
            assert_eq!(to_api_time(from_api_time(&Time(time))), Time(time));
        }
    }
}
