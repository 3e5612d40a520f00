//! Reads the country and the autonomous system of an address from the operator's answers.

use sluice_policy::Origin;
use sluice_proto::v1::AddressOrigin;

pub fn from_answer(AddressOrigin { address: _, country, asn, as_name }: &AddressOrigin) -> Origin {
    let unless_empty = |text: &String| (!text.is_empty()).then(|| text.clone());
    Origin {
        country: unless_empty(country),
        asn: (*asn != 0).then_some(*asn),
        as_name: unless_empty(as_name),
    }
}
