//! The numbers of samples that support a conclusion, and the margins by which a flood may differ from its sample.

/// With fewer samples, equal lengths or TTLs may be chance.
pub(crate) const MIN_SAMPLES: usize = 20;
/// The number of hops by which later packets of a flood may differ from the sample.
pub(crate) const TTL_MARGIN: u32 = 8;
/// A field counts as shared if it is the same in all but one of this many samples.
pub(crate) const SAMPLES_PER_EXCEPTION: usize = 100;
/// With fewer baseline packets of a service, the lengths that its clients use are unknown.
pub(crate) const MIN_SERVICE_SAMPLES: usize = 30;

pub(crate) fn is_nearly_all(count: usize, total: usize) -> bool {
    count > 0 && total - count <= total / SAMPLES_PER_EXCEPTION
}
