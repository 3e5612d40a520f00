//! The cross product of a rule's lists: a flower filter has one value for each field.

use ipnet::IpNet;
use sluice_plan::flower::{FlowerFilter, Masked};
pub(crate) use sluice_plan::protocol::{ICMP, ICMPV6, TCP, UDP};

pub(crate) const IPV4: u16 = 0x0800;
pub(crate) const IPV6: u16 = 0x86dd;
/// The EtherTypes of VLAN tags: 802.1Q, 802.1ad and its predecessor.
pub(crate) const TAG_TYPES: [u16; 3] = [0x8100, 0x88a8, 0x9100];

type Condition = Box<dyn Fn(&mut FlowerFilter)>;

/// Lists of alternative conditions. It can be counted before it is expanded.
#[derive(Default)]
pub(crate) struct Product(Vec<Vec<Condition>>);

impl Product {
    /// Requires one of the values. Without values, nothing matches.
    pub(crate) fn one_of<T: Copy + 'static>(
        mut self,
        values: impl IntoIterator<Item = T>,
        set: fn(&mut FlowerFilter, T),
    ) -> Product {
        let condition = |value| Box::new(move |filter: &mut FlowerFilter| set(filter, value)) as Condition;
        self.0.push(values.into_iter().map(condition).collect());
        self
    }

    /// Requires one of the values, if there are any.
    pub(crate) fn optional<T: Copy + 'static>(
        self,
        values: impl IntoIterator<Item = T>,
        set: fn(&mut FlowerFilter, T),
    ) -> Product {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() { self } else { self.one_of(values, set) }
    }

    pub(crate) fn count(&self) -> usize {
        self.0.iter().fold(1, |count, list| list.len().saturating_mul(count))
    }

    pub(crate) fn expand(&self) -> impl Iterator<Item = FlowerFilter> {
        // The number of a combination has one digit for each list, and the last list changes fastest.
        (0..self.count()).map(|mut number| {
            let mut filter = FlowerFilter::default();
            for list in self.0.iter().rev() {
                list[number % list.len()](&mut filter);
                number /= list.len();
            }
            filter
        })
    }
}

pub(crate) fn ether_type_of(prefix: &IpNet) -> u16 {
    if prefix.addr().is_ipv4() { IPV4 } else { IPV6 }
}

pub(crate) fn byte(value: u8) -> Option<Masked<u8>> {
    Some(Masked { value, mask: u8::MAX })
}

pub(crate) fn port(value: u16) -> Option<Masked<u16>> {
    Some(Masked { value, mask: u16::MAX })
}
