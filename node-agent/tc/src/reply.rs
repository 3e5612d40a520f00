//! Reads the few attributes of a reply that Sluice needs.
//!
//! netlink-packet-route rejects a whole message if it cannot parse one attribute. That would hide another owner's qdisc.

use netlink_packet_core::{NLA_HEADER_SIZE, NlasIterator};
use netlink_packet_route::tc::TcHeader;

const TC_HEADER_BYTES: usize = 20;
const TCA_KIND: u16 = 1;
pub(crate) const TCA_OPTIONS: u16 = 2;

/// A qdisc, class or filter.
pub(crate) struct Object<'a> {
    pub header: TcHeader,
    pub kind: String,
    pub options: Value<'a>,
}

impl Object<'_> {
    pub(crate) fn parse(payload: &[u8]) -> Option<Object<'_>> {
        let attributes = Value(payload.get(TC_HEADER_BYTES..)?);
        Some(Object {
            header: TcHeader::parse(payload).ok()?,
            kind: attributes.get(TCA_KIND)?.text(),
            options: attributes.get(TCA_OPTIONS).unwrap_or(Value(&[])),
        })
    }
}

/// The value of an attribute, or a list of attributes.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a>(pub &'a [u8]);

impl<'a> Value<'a> {
    /// Returns the first nested attribute of this type.
    pub(crate) fn get(self, kind: u16) -> Option<Value<'a>> {
        let attribute = NlasIterator::new(self.0).map_while(Result::ok).find(|nla| nla.kind() == kind)?;
        let length = usize::from(attribute.length());
        attribute.into_inner().get(NLA_HEADER_SIZE..length).map(Value)
    }

    pub(crate) fn u32_at(self, offset: usize) -> Option<u32> {
        Some(u32::from_ne_bytes(*self.0.get(offset..)?.first_chunk()?))
    }

    pub(crate) fn u64_at(self, offset: usize) -> Option<u64> {
        Some(u64::from_ne_bytes(*self.0.get(offset..)?.first_chunk()?))
    }

    /// Returns a C string without its control characters.
    pub(crate) fn text(self) -> String {
        String::from_utf8_lossy(self.0).chars().filter(|character| !character.is_control()).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
        let mut bytes = [&(value.len() as u16 + 4).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn kind_is_read_whatever_the_options_contain(options: Vec<u8>, trailer: Vec<u8>, nested in 0..4u16) {
            let attributes = [attribute(TCA_KIND, b"cake\0"), attribute(TCA_OPTIONS, &options), trailer];
            let payload = [vec![0; TC_HEADER_BYTES], attributes.concat()].concat();
            let object = Object::parse(&payload).unwrap();
            prop_assert_eq!((object.kind.as_str(), object.options.0), ("cake", &options[..]));
            prop_assert!(object.options.get(nested).is_none_or(|value| value.0.len() < options.len()));
        }
    }
}
