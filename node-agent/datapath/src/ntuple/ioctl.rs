//! Calls a NIC driver through the ethtool ioctl. Ethtool's netlink interface has no commands for ntuple filters.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixDatagram;

use bytemuck::{Pod, Zeroable, bytes_of, bytes_of_mut, cast_slice, cast_slice_mut, pod_read_unaligned};

use super::driver::{Driver, Feature, Table};
use super::filter::Filter;

use crate::records::records;

// The names and numbers of <linux/ethtool.h>.
pub(super) const ETHTOOL_GDRVINFO: u32 = 0x03;
pub(super) const ETHTOOL_GSTRINGS: u32 = 0x1b;
pub(super) const ETHTOOL_GRXRINGS: u32 = 0x2d;
pub(super) const ETHTOOL_GRXCLSRLCNT: u32 = 0x2e;
pub(super) const ETHTOOL_GRXCLSRULE: u32 = 0x2f;
pub(super) const ETHTOOL_GRXCLSRLALL: u32 = 0x30;
pub(super) const ETHTOOL_SRXCLSRLDEL: u32 = 0x31;
pub(super) const ETHTOOL_SRXCLSRLINS: u32 = 0x32;
pub(super) const ETHTOOL_GSSET_INFO: u32 = 0x37;
pub(super) const ETHTOOL_GFEATURES: u32 = 0x3a;
pub(super) const ETH_SS_FEATURES: u32 = 4;
pub(super) const ETH_GSTRING_LEN: usize = 32;
pub(super) const RX_CLS_LOC_SPECIAL: u32 = 0x8000_0000;
pub(super) const DRVINFO_BYTES: usize = 196;
/// The offset of `rule_locs`, which begins in the padding at the end of [`Command`].
pub(super) const LOCATIONS_OFFSET: usize = 188;
const FEATURES_PER_BLOCK: usize = 32;
/// How often to count and list the filters. Accelerated RFS adds and removes filters between the two calls.
const LIST_ATTEMPTS: usize = 4;

/// `struct ethtool_rxnfc`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Command {
    number: u32,
    flow_type: u32,
    pub data: u64,
    filter: Filter,
    pub count: u32,
    padding: u32,
}

impl Command {
    pub fn new(number: u32, filter: Filter) -> Command {
        Command { number, filter, ..Command::zeroed() }
    }
}

/// `struct ethtool_sset_info`, with room for the size of one set.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct StringSetInfo {
    command: u32,
    reserved: u32,
    requested_sets: u64,
    count: u32,
    padding: u32,
}

/// `struct ethtool_get_features_block`. Each word has a bit for each of the block's features.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct FeatureBlock {
    changeable: u32,
    requested: u32,
    active: u32,
    never_changed: u32,
}

/// An interface in the network namespace of the thread that opened it.
pub(super) struct Nic {
    socket: UnixDatagram,
    name: [libc::c_char; libc::IFNAMSIZ],
}

impl Nic {
    pub fn open(interface: &str) -> io::Result<Nic> {
        // The kernel cuts a name that is too long, or at a NUL or a colon. It could then find another interface.
        if interface.len() >= libc::IFNAMSIZ || interface.contains(['\0', ':']) {
            return Err(io::Error::from_raw_os_error(libc::ENODEV));
        }
        let name = std::array::from_fn(|index| {
            interface.as_bytes().get(index).map_or(0, |byte| *byte as libc::c_char)
        });
        Ok(Nic { socket: UnixDatagram::unbound()?, name })
    }

    /// Looks a feature up by its name, because the kernel's feature numbers change between versions.
    pub fn feature(&self, name: &str) -> io::Result<Feature> {
        let count = self.feature_count()?;
        let Some(index) = self.feature_index(name, count)? else { return Ok(Feature::Unavailable) };
        let block = self.feature_blocks(count)?[index / FEATURES_PER_BLOCK];
        let bit = 1 << (index % FEATURES_PER_BLOCK);
        let is_changeable = block.changeable & bit != 0;
        let is_active = block.active & bit != 0;
        Ok(if is_active {
            Feature::On
        } else if is_changeable {
            Feature::Off
        } else {
            Feature::Unavailable
        })
    }

    fn feature_count(&self) -> io::Result<u32> {
        let mut info = StringSetInfo {
            command: ETHTOOL_GSSET_INFO,
            requested_sets: 1 << ETH_SS_FEATURES,
            ..StringSetInfo::zeroed()
        };
        // SAFETY: the kernel writes the header, and one count for the one requested set.
        unsafe { self.call(bytes_of_mut(&mut info)) }?;
        Ok(info.count)
    }

    fn feature_index(&self, name: &str, count: u32) -> io::Result<Option<usize>> {
        let header = [ETHTOOL_GSTRINGS, ETH_SS_FEATURES, count];
        let mut words = header.to_vec();
        words.resize(header.len() + count as usize * ETH_GSTRING_LEN / size_of::<u32>(), 0);
        // SAFETY: the kernel writes the header and `count` names. The number of features is a constant of the kernel.
        unsafe { self.call(cast_slice_mut(&mut words)) }?;
        let mut names = cast_slice::<u32, u8>(&words[header.len()..]).chunks(ETH_GSTRING_LEN);
        Ok(names.position(|feature_name| text(feature_name) == name))
    }

    fn feature_blocks(&self, feature_count: u32) -> io::Result<Vec<FeatureBlock>> {
        let block_count = (feature_count as usize).div_ceil(FEATURES_PER_BLOCK);
        let header = [ETHTOOL_GFEATURES, block_count as u32];
        let mut words = header.to_vec();
        words.resize(header.len() + block_count * size_of::<FeatureBlock>() / size_of::<u32>(), 0);
        // SAFETY: the kernel writes the header and at most the stated number of blocks.
        unsafe { self.call(cast_slice_mut(&mut words)) }?;
        Ok(cast_slice(&words[header.len()..]).to_vec())
    }

    /// Runs an ethtool command on the filters or queues, and returns the answer.
    fn run_rxnfc(&self, number: u32, filter: Filter) -> io::Result<Command> {
        let mut command = Command::new(number, filter);
        // SAFETY: every caller passes a command on `struct ethtool_rxnfc`. Its count is 0, so no locations follow it.
        unsafe { self.call(bytes_of_mut(&mut command)) }?;
        Ok(command)
    }

    /// Returns the driver's answer and up to `count` locations.
    fn list(&self, count: u32) -> io::Result<(Command, Vec<u32>)> {
        let mut buffer =
            bytes_of(&Command { count, ..Command::new(ETHTOOL_GRXCLSRLALL, Filter::zeroed()) }).to_vec();
        buffer.resize(size_of::<Command>() + 4 * count as usize, 0);
        // SAFETY: the buffer holds the command and the `count` locations that the command allows the kernel to write.
        unsafe { self.call(&mut buffer) }?;
        let listed: Command = pod_read_unaligned(&buffer[..size_of::<Command>()]);
        let locations = records::<u32>(&buffer[LOCATIONS_OFFSET..]).take(listed.count.min(count) as usize);
        Ok((listed, locations.collect()))
    }

    /// # Safety
    /// `buffer` must begin with an ethtool command, and must have room for all that the kernel reads and writes for it.
    unsafe fn call(&self, buffer: &mut [u8]) -> io::Result<()> {
        let ifr_ifru = libc::__c_anonymous_ifr_ifru { ifru_data: buffer.as_mut_ptr().cast() };
        let mut request = libc::ifreq { ifr_name: self.name, ifr_ifru };
        // SAFETY: the request and the buffer outlive the call, and the caller guarantees the buffer's size.
        let result =
            unsafe { libc::ioctl(self.socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

impl Driver for Nic {
    fn name(&self) -> io::Result<String> {
        let mut info = [0; DRVINFO_BYTES];
        info[..4].copy_from_slice(&ETHTOOL_GDRVINFO.to_ne_bytes());
        // SAFETY: the buffer has the size of `struct ethtool_drvinfo`.
        unsafe { self.call(&mut info) }?;
        Ok(text(&info[4..][..ETH_GSTRING_LEN]))
    }

    fn ntuple(&self) -> io::Result<Feature> {
        self.feature("rx-ntuple-filter")
    }

    fn queues(&self) -> io::Result<u64> {
        Ok(self.run_rxnfc(ETHTOOL_GRXRINGS, Filter::zeroed())?.data)
    }

    fn table(&self) -> io::Result<Table> {
        read_table(|| self.run_rxnfc(ETHTOOL_GRXCLSRLCNT, Filter::zeroed()), |count| self.list(count))
    }

    fn read(&self, location: u32) -> io::Result<Filter> {
        Ok(self.run_rxnfc(ETHTOOL_GRXCLSRULE, Filter::zeroed().at(location))?.filter)
    }

    fn insert(&mut self, filter: Filter) -> io::Result<u32> {
        Ok(self.run_rxnfc(ETHTOOL_SRXCLSRLINS, filter)?.filter.location)
    }

    fn remove(&mut self, location: u32) -> io::Result<()> {
        self.run_rxnfc(ETHTOOL_SRXCLSRLDEL, Filter::zeroed().at(location)).map(drop)
    }
}

/// Reads the driver's table, and retries if filters change between counting and listing them.
///
/// It asks for exactly as many locations as the driver has counted. mlx5 answers a larger number with `EINVAL`, and Intel's drivers
/// answer a smaller one with `EMSGSIZE`.
pub(super) fn read_table(
    count: impl Fn() -> io::Result<Command>,
    list: impl Fn(u32) -> io::Result<(Command, Vec<u32>)>,
) -> io::Result<Table> {
    let is_stale = |error: &io::Error| matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EMSGSIZE));
    let mut attempts = 0;
    let (counted, (listed, locations)) = loop {
        attempts += 1;
        let counted = count()?;
        match list(counted.count) {
            Err(error) if is_stale(&error) && attempts < LIST_ATTEMPTS => {}
            answer => break (counted, answer?),
        }
    };
    // Drivers report the size in either answer.
    let size = |answer: &Command| answer.data as u32 & !RX_CLS_LOC_SPECIAL;
    Ok(Table {
        size: if size(&listed) == 0 { size(&counted) } else { size(&listed) },
        driver_chooses: counted.data as u32 & RX_CLS_LOC_SPECIAL != 0,
        used: locations.into_iter().collect(),
    })
}

fn text(terminated: &[u8]) -> String {
    String::from_utf8_lossy(terminated.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}
