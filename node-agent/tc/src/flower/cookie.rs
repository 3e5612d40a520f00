//! The cookie on a filter's action. It marks the filter as Sluice's and identifies its contents.

use netlink_packet_core::Emitable;
use ring::digest::{SHA256, digest};
use sluice_plan::flower::{FlowerFilter, Verdict};

use super::keys;
use crate::{HANDLE, Placement};

const MAGIC: [u8; 4] = {
    let [high, low] = HANDLE.to_be_bytes();
    [high, low, high, low]
};
const VERDICT_OFFSET: usize = 4;
const PLACEMENT_OFFSET: usize = 5;
const HASH_OFFSET: usize = 6;

/// The magic number, the verdict, the placement, and ten bytes of a hash of the filter's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cookie([u8; 16]);

impl Cookie {
    /// Hashes the encoded keys, so two filters that the kernel would reject as duplicates get the same cookie.
    pub(super) fn new(filter: &FlowerFilter, placement: Placement) -> Cookie {
        let keys = keys::keys(filter);
        let mut encoded = vec![0; keys.as_slice().buffer_len()];
        keys.as_slice().emit(&mut encoded);

        let mut bytes = [0; 16];
        bytes[..VERDICT_OFFSET].copy_from_slice(&MAGIC);
        bytes[VERDICT_OFFSET] = u8::from(filter.verdict == Verdict::Drop);
        bytes[PLACEMENT_OFFSET] = u8::from(placement == Placement::Software);
        bytes[HASH_OFFSET..].copy_from_slice(&digest(&SHA256, &encoded).as_ref()[..16 - HASH_OFFSET]);
        Cookie(bytes)
    }

    /// Returns `None` for another owner's cookie.
    pub(super) fn parse(bytes: &[u8]) -> Option<Cookie> {
        if !bytes.starts_with(&MAGIC) {
            return None;
        }
        bytes.try_into().ok().map(Cookie)
    }

    pub(super) fn bytes(self) -> Vec<u8> {
        self.0.to_vec()
    }

    pub(super) fn verdict(self) -> Verdict {
        if self.0[VERDICT_OFFSET] == 0 { Verdict::Pass } else { Verdict::Drop }
    }

    pub(super) fn placement(self) -> Placement {
        if self.0[PLACEMENT_OFFSET] == 0 { Placement::Hardware } else { Placement::Software }
    }
}

#[cfg(test)]
mod tests {
    use sluice_plan::flower::Masked;

    use super::*;

    #[test]
    fn cookie_depends_on_the_effect_of_a_filter_and_not_on_its_rule() {
        let base = FlowerFilter { ether_type: Some(0x0800), ..FlowerFilter::default() };
        let cookie = |filter: FlowerFilter| Cookie::new(&filter, Placement::Hardware);
        let own = cookie(base.clone());
        assert_eq!(own, cookie(FlowerFilter { rule: 7, ..base.clone() }));
        assert_eq!(own, cookie(FlowerFilter { ttl: Some(Masked { value: 0, mask: 0 }), ..base.clone() }));
        assert_ne!(own, cookie(FlowerFilter { protocol: Some(6), ..base.clone() }));
        assert_ne!(own, cookie(FlowerFilter { verdict: Verdict::Drop, ..base.clone() }));
        assert_ne!(own, Cookie::new(&base, Placement::Software));
        assert_eq!(Cookie::parse(&own.bytes()), Some(own));
        assert_eq!(Cookie::parse(&[7; 16]), None);
    }
}
