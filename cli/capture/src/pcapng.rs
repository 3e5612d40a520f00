//! The pcapng format. Only section headers, interfaces and packets are parsed, so other blocks cannot cause an error.

use std::time::Duration;

use pcap_parser::traits::PcapNGPacketBlock;
use pcap_parser::{
    Block, EPB_MAGIC, IDB_MAGIC, InterfaceDescriptionBlock, OptionCode, SHB_MAGIC, SPB_MAGIC, parse_block_be,
    parse_block_le,
};

use crate::error::CaptureError;
use crate::frame::Packet;
use crate::input::Input;

pub(crate) const MAGIC: [u8; 4] = SHB_MAGIC.to_le_bytes();
const BIG_ENDIAN_MAGIC: [u8; 4] = [0x1a, 0x2b, 0x3c, 0x4d];
/// The type of the obsolete Packet Block.
const OLD_PACKET: u32 = 2;
/// Every block has a type and two copies of its length.
const MIN_BLOCK_BYTES: usize = 12;
/// Offsets in a block. The block's last word repeats the length.
const TYPE_OFFSET: usize = 0;
const LENGTH_OFFSET: usize = 4;
const WORD_BYTES: usize = 4;
/// If this bit of `if_tsresol` is set, the other bits are an exponent of two instead of ten.
const BINARY_RESOLUTION: u8 = 0x80;
const NANOSECONDS_PER_SECOND: u128 = 1_000_000_000;

#[derive(Default)]
pub(crate) struct PcapNg {
    big_endian: bool,
    interfaces: Vec<Interface>,
}

struct Interface {
    link_type: u16,
    /// 0 if there is no limit.
    snap_length: u32,
    ticks_per_second: u64,
    offset_seconds: i64,
}

impl PcapNg {
    pub fn next_packet(&mut self, input: &mut Input) -> Result<Option<Packet>, CaptureError> {
        while input.advance()? {
            let packet = match self.read_block(input)? {
                IDB_MAGIC | EPB_MAGIC | SPB_MAGIC => self.handle_block(input.record(), input)?,
                OLD_PACKET => self.handle_block(&self.as_enhanced_packet(input.record()), input)?,
                _ => None,
            };
            if packet.is_some() {
                return Ok(packet);
            }
        }
        Ok(None)
    }

    /// Reads one whole block and returns its type.
    fn read_block(&mut self, input: &mut Input) -> Result<u32, CaptureError> {
        input.fill(MIN_BLOCK_BYTES)?;
        // A section header sets the byte order, and ends the interfaces of the previous section.
        if input.record().starts_with(&MAGIC) {
            *self = PcapNg { big_endian: input.record()[8..12] == BIG_ENDIAN_MAGIC, interfaces: Vec::new() };
        }
        let length = self.read_u32(input.record(), LENGTH_OFFSET) as usize;
        if length < MIN_BLOCK_BYTES || !length.is_multiple_of(WORD_BYTES) {
            return Err(input.damaged("a block has an invalid length"));
        }
        input.fill(length)?;
        if self.read_u32(input.record(), length - WORD_BYTES) as usize != length {
            return Err(input.damaged("a block begins and ends with different lengths"));
        }
        Ok(self.read_u32(input.record(), TYPE_OFFSET))
    }

    fn read_u32(&self, bytes: &[u8], offset: usize) -> u32 {
        let word = [bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]];
        if self.big_endian { u32::from_be_bytes(word) } else { u32::from_le_bytes(word) }
    }

    /// Rewrites a Packet Block, which the library does not know, as an Enhanced Packet Block. The only difference is that
    /// the old block has a 16-bit interface number followed by a drop count.
    fn as_enhanced_packet(&self, block: &[u8]) -> Vec<u8> {
        let mut block = block.to_vec();
        let (block_type, interface) = if self.big_endian {
            (EPB_MAGIC.to_be_bytes(), [0, 0, block[8], block[9]])
        } else {
            (EPB_MAGIC.to_le_bytes(), [block[8], block[9], 0, 0])
        };
        block[..4].copy_from_slice(&block_type);
        block[8..12].copy_from_slice(&interface);
        block
    }

    /// Returns the packet of a packet block, or records the interface of an interface block.
    fn handle_block(&mut self, block: &[u8], input: &Input) -> Result<Option<Packet>, CaptureError> {
        let parsed = if self.big_endian { parse_block_be(block) } else { parse_block_le(block) };
        let (_, block) = parsed.map_err(|_| input.damaged("a block is too short for its contents"))?;
        let (interface_id, ticks, mut data, length) = match &block {
            Block::EnhancedPacket(packet) => {
                let ticks = u64::from(packet.ts_high) << 32 | u64::from(packet.ts_low);
                (packet.if_id, ticks, packet.packet_data(), packet.origlen)
            }
            // A Simple Packet Block belongs to the first interface, and has no time.
            Block::SimplePacket(packet) => (0, 0, packet.packet_data(), packet.origlen),
            Block::InterfaceDescription(description) => {
                self.interfaces.push(Interface::new(description, self.big_endian));
                return Ok(None);
            }
            _ => return Ok(None),
        };

        let unknown = CaptureError::UnknownInterface { offset: input.offset(), interface: interface_id };
        let interface = self.interfaces.get(interface_id as usize).ok_or(unknown)?;
        // A Simple Packet Block has no captured length, and its padding is not data.
        if matches!(block, Block::SimplePacket(_)) && interface.snap_length > 0 {
            data = &data[..data.len().min(interface.snap_length as usize)];
        }
        Ok(Some(Packet {
            link_type: interface.link_type,
            data: data.to_vec(),
            length,
            time: interface.time(ticks),
        }))
    }
}

impl Interface {
    fn new(block: &InterfaceDescriptionBlock, big_endian: bool) -> Interface {
        let ticks_per_second = match block.if_tsresol {
            bits if bits & BINARY_RESOLUTION != 0 => 1u64.checked_shl((bits & !BINARY_RESOLUTION).into()),
            digits => 10u64.checked_pow(digits.into()),
        };
        // The library reads this option as little-endian in every section.
        let offset_option = block.options.iter().find(|option| option.code == OptionCode::IfTsoffset);
        let offset_bytes: Option<[u8; 8]> = offset_option.and_then(|option| option.value().try_into().ok());
        let offset_seconds = match offset_bytes {
            Some(bytes) if big_endian => i64::from_be_bytes(bytes),
            Some(bytes) => i64::from_le_bytes(bytes),
            None => 0,
        };
        Interface {
            link_type: block.linktype.0 as u16,
            snap_length: block.snaplen,
            ticks_per_second: ticks_per_second.unwrap_or(u64::MAX),
            offset_seconds,
        }
    }

    /// Converts a packet's timestamp to the time since the Unix epoch.
    fn time(&self, ticks: u64) -> Duration {
        let seconds = (ticks / self.ticks_per_second).saturating_add_signed(self.offset_seconds);
        let nanoseconds = u128::from(ticks % self.ticks_per_second) * NANOSECONDS_PER_SECOND
            / u128::from(self.ticks_per_second);
        Duration::new(seconds, u32::try_from(nanoseconds).unwrap_or_default())
    }
}
