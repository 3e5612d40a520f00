//! Validates Ethernet addresses and their masks.

use sluice_crds::{MAX_FEW_ENTRIES, MacAddress};
use sluice_policy::MacMatch;

use crate::error::Validator;

pub(crate) fn macs(addresses: &[MacAddress], path: &str, validator: &mut Validator) -> Vec<MacMatch> {
    validator.at_most(addresses.len(), MAX_FEW_ENTRIES, path);
    validator.parse_each(addresses, path, mac)
}

fn mac(text: &MacAddress) -> Result<MacMatch, String> {
    let Some((address, mask)) = text.parse() else {
        return Err(format!(
            "\"{text}\" is not an Ethernet address: write \"02:00:00:00:00:01\", or \
             \"02:00:5e:00:00:00/ff:ff:ff:00:00:00\" with a mask"
        ));
    };
    let parsed = MacMatch { address, mask };
    let masked: [u8; 6] = std::array::from_fn(|octet| address[octet] & mask[octet]);
    if masked != address {
        return Err(format!(
            "\"{text}\" has bits outside its mask: write {}/{}",
            format_mac(masked),
            format_mac(mask)
        ));
    }
    if mask == [0; 6] {
        return Err(format!("\"{text}\" matches every address: remove it, or write a mask with bits"));
    }
    if parsed.ranges() > MacMatch::MAX_RANGES {
        return Err(format!(
            "\"{text}\" expands to {} address ranges, but the limit is {}: set more of the mask's upper bits, or \
             match with payload from L2",
            parsed.ranges(),
            MacMatch::MAX_RANGES
        ));
    }
    Ok(parsed)
}

fn format_mac(octets: [u8; 6]) -> String {
    octets.map(|octet| format!("{octet:02x}")).join(":")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_mask_or_none() {
        let admitted = |text| mac(&MacAddress::from(text)).expect(text);
        assert_eq!(admitted("02:00:00:00:00:0A").mask, [0xff; 6]);
        assert_eq!(admitted("02:00:5e:00:00:00/ff:ff:ff:00:00:00").ranges(), 1);
        assert_eq!(admitted("01:00:00:00:00:00/01:00:00:00:00:00").ranges(), 128);
        assert_eq!(admitted("00:00:00:00:00:01/ff:ff:ff:ff:fc:01").ranges(), 512);
    }

    #[test]
    fn invalid_addresses_are_rejected_with_a_fix() {
        for (text, part) in [
            ("02:00:00:00:00", "is not an Ethernet address"),
            ("02:00:00:00:00:01:02", "is not an Ethernet address"),
            ("02-00-00-00-00-01", "is not an Ethernet address"),
            ("02:00:00:00:00:+1", "is not an Ethernet address"),
            ("02:00:00:00:00:01/ff", "is not an Ethernet address"),
            ("02:00:5e:00:00:01/ff:ff:ff:00:00:00", "write 02:00:5e:00:00:00/ff:ff:ff:00:00:00"),
            ("00:00:00:00:00:00/00:00:00:00:00:00", "matches every address"),
            ("00:00:00:00:00:01/ff:ff:ff:ff:f0:01", "2048 address ranges, but the limit is 1024"),
            ("00:00:00:00:00:01/00:00:00:00:00:01", "140737488355328 address ranges"),
        ] {
            let said = mac(&MacAddress::from(text)).expect_err(text);
            assert!(said.contains(part), "{said}");
        }
    }
}
