//! The countries and AS numbers that an XdpAddressSet selects.

use std::collections::BTreeSet;

use sluice_crds::{AsNumber, CountryCode, MAX_SET_ASNS, MAX_SET_COUNTRIES};
use sluice_policy::parse_asn;

use crate::error::Validator;

/// Returns the distinct codes in upper case, sorted.
pub(crate) fn country_codes(countries: &[CountryCode], validator: &mut Validator) -> Vec<String> {
    validator.at_most(countries.len(), MAX_SET_COUNTRIES, "spec.countries");
    for (index, code) in countries.iter().map(CountryCode::as_str).enumerate() {
        if code.len() != 2 || !code.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            let message = format!("\"{code}\" is not a country code: write two letters, such as NL");
            validator.reject(format!("spec.countries[{index}]"), message);
        }
    }
    let codes: BTreeSet<String> = countries.iter().map(|code| code.as_str().to_ascii_uppercase()).collect();
    codes.into_iter().collect()
}

/// Returns the distinct numbers, sorted.
pub(crate) fn as_numbers(texts: &[AsNumber], validator: &mut Validator) -> Vec<u32> {
    validator.at_most(texts.len(), MAX_SET_ASNS, "spec.asns");
    let mut numbers = BTreeSet::new();
    for (index, text) in texts.iter().map(AsNumber::as_str).enumerate() {
        match parse_asn(text) {
            Some(number @ 1..) => {
                numbers.insert(number);
            }
            _ => {
                let message = format!(
                    "\"{text}\" is not an AS number: write 1 to 4294967295, such as 64500 or AS64500"
                );
                validator.reject(format!("spec.asns[{index}]"), message);
            }
        }
    }
    numbers.into_iter().collect()
}
