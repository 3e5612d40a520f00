//! Reads the country and the autonomous system of an address from the operator's answers.

use sluice_policy::Origin;
use sluice_proto::v1::AddressOrigin;

pub fn from_answer(AddressOrigin { address: _, country, asn, as_name }: &AddressOrigin) -> Origin {
    let known = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    Origin { country: known(country), asn: Some(*asn).filter(|asn| *asn != 0), as_name: known(as_name) }
}
