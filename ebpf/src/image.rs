//! Lookups in the balancer image, whose layout is in `ebpf/abi/src/balance.rs`. None of them calls a helper.

use sluice_abi::{
    AddressEntry, AddressTable, Feature, IMAGE_SLACK, ImageHeader, MAX_SERVICES, Service, Slot, Target,
};

use crate::barrier::opaque;
use crate::constants::{enabled, image_mask};
use crate::fields::Fields;
use crate::maps::IMAGE;

#[derive(Clone, Copy)]
pub struct Image(*const u8);

impl Image {
    #[inline(always)]
    pub fn current() -> Option<Image> {
        IMAGE.get(0)?.get_ptr(0).map(|first| Image(first.cast()))
    }

    /// Returns the image if the packet's destination may be a VIP. This is cheaper than a lookup of the address.
    #[inline(always)]
    pub fn if_destination_may_be_vip(fields: impl Fields) -> Option<Image> {
        if !enabled(Feature::Balancer) {
            return None;
        }
        let image = Image::current()?;
        let address_end = (fields.packet().destination[1] as u32).swap_bytes();
        let bit = ImageHeader::filter_bit(address_end);
        let filter = &image.header().vip_filter;
        let word = filter[opaque(bit as u64 / 64) as usize % filter.len()];
        (word >> (bit % 64) & 1 != 0).then_some(image)
    }

    #[inline(always)]
    pub fn address(self) -> u64 {
        self.0 as u64
    }

    #[inline(always)]
    pub fn at_address(first: *const u8) -> Image {
        Image(first)
    }

    #[inline(always)]
    pub fn header(self) -> &'static ImageHeader {
        // SAFETY: every image begins with its header.
        unsafe { &*self.0.cast() }
    }

    /// Returns the roles of an address at the end of a tunnel, or 0.
    #[inline(always)]
    pub fn peer(self, address: [u64; 2]) -> u32 {
        self.find(&self.header().peers, address).map_or(0, |entry| entry.roles)
    }

    #[inline(always)]
    pub fn vip(self, address: [u64; 2]) -> Option<&'static AddressEntry> {
        self.find(&self.header().vips, address).filter(|entry| entry.roles != 0)
    }

    /// Returns the VIP's service for a protocol and a port.
    ///
    /// The verifier walks this binary search once: no step branches on the packet, and the offset is unknown from the start.
    #[inline(always)]
    pub fn service(self, vip: &AddressEntry, protocol: u32, port: u32) -> Option<&'static Service> {
        let wanted = protocol << 16 | port;
        let mut offset = vip.services;
        if vip.service_count > 1 {
            for bit in (0..MAX_SERVICES.ilog2()).rev() {
                if vip.service_count >> bit > 1 {
                    let first = self.at::<Service>(offset, 1 << bit).first;
                    let is_at_or_above =
                        (opaque((wanted as u64).wrapping_sub(first as u64)) >> 63) as u32 ^ 1;
                    offset = offset.wrapping_add((is_at_or_above << bit) * size_of::<Service>() as u32);
                }
            }
        }

        let service = self.at::<Service>(offset, 0);
        let is_in_range = wanted.wrapping_sub(service.first) <= service.span as u32;
        if is_in_range { Some(service) } else { None }
    }

    #[inline(always)]
    pub fn slot(self, service: &Service, hash: u64) -> Slot {
        *self.at(service.ring, (hash >> 32) as u32 & service.mask)
    }

    /// Returns four 16-bit target numbers of an unsettled slot. See [`Service::previous`].
    #[inline(always)]
    pub fn previous(self, service: &Service, position: u32) -> u64 {
        *self.at(service.previous, position)
    }

    /// Returns an element of the port's [list of backends](sluice_abi::search).
    #[inline(always)]
    pub fn holder(self, service: &Service, position: u32) -> u64 {
        *self.at(service.holders, position)
    }

    #[inline(always)]
    pub fn target(self, service: &Service, number: u16) -> &'static Target {
        self.at(service.targets, number as u32)
    }

    #[inline(always)]
    fn find(self, table: &AddressTable, address: [u64; 2]) -> Option<&'static AddressEntry> {
        let [first, second] = table.positions(address);
        let has_address =
            |entry: &AddressEntry| entry.address[1] == address[1] && entry.address[0] == address[0];
        let entry = self.at::<AddressEntry>(table.offset, first);
        if has_address(entry) {
            return Some(entry);
        }
        let entry = self.at::<AddressEntry>(table.offset, second);
        if has_address(entry) { Some(entry) } else { None }
    }

    /// Returns an element of the array at `offset`. The mask proves to the verifier that it is inside the image.
    #[inline(always)]
    fn at<T>(self, offset: u32, index: u32) -> &'static T {
        const { assert!(size_of::<T>() <= IMAGE_SLACK as usize) };
        let byte_offset = opaque((offset as u64 + index as u64 * size_of::<T>() as u64) & image_mask());
        // SAFETY: the loader sizes the value for the mask plus the slack, and the value is immutable.
        unsafe { &*self.0.add(byte_offset as usize).cast() }
    }
}
