//! Validates matches on bytes at fixed offsets.

use sluice_crds::{MAX_PAYLOADS, PayloadLayer, PayloadMatch as ApiPayload};
use sluice_policy::{Layer, PayloadMatch};

use crate::error::Validator;

pub(crate) fn payloads(
    api_entries: &[ApiPayload],
    path: &str,
    validator: &mut Validator,
) -> Vec<PayloadMatch> {
    validator.at_most(api_entries.len(), MAX_PAYLOADS, path);
    let admitted = api_entries.iter().enumerate();
    admitted.filter_map(|(index, entry)| payload(entry, &format!("{path}[{index}]"), validator)).collect()
}

fn payload(api_entry: &ApiPayload, path: &str, validator: &mut Validator) -> Option<PayloadMatch> {
    let ApiPayload { from, offset, value, mask } = api_entry;
    if *offset > ApiPayload::MAX_OFFSET {
        let message =
            format!("{offset} is out of range: write a number from 0 to {}", ApiPayload::MAX_OFFSET);
        validator.reject(format!("{path}.offset"), message);
    }
    let value = validator.parsed(value.bytes(), &format!("{path}.value"));
    let mask = match mask {
        Some(mask) => validator.parsed(mask.bytes(), &format!("{path}.mask")),
        None => value.as_ref().map(|value| vec![0xff; value.len()]),
    };
    let value = value?;
    let mask = mask?;
    if mask.len() != value.len() {
        let message = "mask and value differ in length: give both the same number of bytes, or remove mask";
        validator.reject(path, message);
        return None;
    }
    if mask.iter().all(|byte| *byte == 0) {
        validator.reject(
            format!("{path}.mask"),
            "is all zeros, so it matches everything: set the bits to compare, or remove the entry",
        );
    }
    let masked: Vec<u8> = value.iter().zip(&mask).map(|(value, mask)| value & mask).collect();
    if masked != value {
        let message =
            format!("{} has bits outside its mask: write {}", quoted_hex(&value), quoted_hex(&masked));
        validator.reject(format!("{path}.value"), message);
    }
    Some(PayloadMatch { from: layer(*from), offset: *offset, value, mask })
}

fn layer(from: PayloadLayer) -> Layer {
    match from {
        PayloadLayer::L2 => Layer::L2,
        PayloadLayer::L3 => Layer::L3,
        PayloadLayer::L4 => Layer::L4,
        PayloadLayer::Payload => Layer::Payload,
    }
}

fn quoted_hex(bytes: &[u8]) -> String {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("\"0x{digits}\"")
}

#[cfg(test)]
mod tests {
    use sluice_policy::ObjectRef;

    use super::*;

    fn admitted(value: &str, mask: Option<&str>, offset: u16) -> Result<Vec<PayloadMatch>, Vec<String>> {
        let found =
            ApiPayload { from: PayloadLayer::L4, offset, value: value.into(), mask: mask.map(Into::into) };
        let mut validator = Validator::new(ObjectRef::default());
        let made = payloads(&[found], "match.payload", &mut validator);
        validator.finish(made).map_err(|refusals| {
            refusals.into_iter().map(|refusal| format!("{}: {}", refusal.path, refusal.message)).collect()
        })
    }

    #[test]
    fn bytes_are_masked() {
        let one = admitted("0x17Ab", None, 1500).expect("good").remove(0);
        assert_eq!((one.value, one.mask), (vec![0x17, 0xab], vec![0xff; 2]));
        let masked = admitted("0x1700", Some("0xff00"), 0).expect("good").remove(0);
        assert_eq!((masked.value, masked.mask), (vec![0x17, 0], vec![0xff, 0]));
    }

    #[test]
    fn invalid_entries_are_rejected_with_a_fix() {
        let long = format!("0x{}", "00".repeat(17));
        for (value, mask, offset, expected) in [
            (
                "1700",
                None,
                0,
                "match.payload[0].value: \"1700\" is not a byte string: write 0x and 1 to 16 pairs",
            ),
            ("0x170", None, 0, "match.payload[0].value: \"0x170\" is not a byte string"),
            ("0x", None, 0, "match.payload[0].value: \"0x\" is not a byte string"),
            ("0x+1", None, 0, "is not a byte string"),
            (&long, None, 0, "is not a byte string"),
            ("0x17", Some("0xfg"), 0, "match.payload[0].mask: \"0xfg\" is not a byte string"),
            ("0x1700", Some("0xff"), 0, "match.payload[0]: mask and value differ in length"),
            (
                "0x1723",
                Some("0xff0f"),
                0,
                "match.payload[0].value: \"0x1723\" has bits outside its mask: write \"0x1703\"",
            ),
            ("0x00", Some("0x00"), 0, "match.payload[0].mask: is all zeros"),
            (
                "0x17",
                None,
                1501,
                "match.payload[0].offset: 1501 is out of range: write a number from 0 to 1500",
            ),
        ] {
            let said = admitted(value, mask, offset).expect_err(value);
            assert!(said[0].contains(expected), "{said:?}");
        }
    }
}
