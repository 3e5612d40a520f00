//! Emulates the receive queue of a NIC: frames wait in a CPU map, and its kernel thread copies them to an interface.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use aya_obj::generated::bpf_insn;

use crate::bench::Repeatable;
use crate::bpf;
use crate::load::LoadError;
use sluice_abi::MapShape;

const DEVMAP: u32 = 14;
const CPUMAP: u32 = 16;
const ATTACH_TYPE_CPUMAP: u32 = 35;
const ATTACH_TYPE_XDP: u32 = 37;

const LOAD_U32: u8 = 0x61;
const LOAD_MAP: u8 = 0x18;
const MOVE_CONSTANT: u8 = 0xb7;
const ADD_CONSTANT: u8 = 0x07;
const IF_ABOVE: u8 = 0x2d;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
const MAP_BY_DESCRIPTOR: u8 = 1;
const REDIRECT_MAP: i32 = 51;
const BROADCAST: i32 = 1 << 3;

/// Shorter frames are not copied. This is Ethernet's minimum length.
const COPIED_FROM_BYTES: i32 = 60;

impl Repeatable {
    /// Returns a program that puts frames into a queue of `slots`, and the name of the kernel thread that empties it on `cpu`.
    ///
    /// The thread sends a frame of at least 60 bytes `copies` times out of `interface`, and a shorter frame once.
    pub fn queueing(cpu: u32, slots: u32, copies: u32, interface: u32) -> Result<(Self, String), LoadError> {
        let devices = new_filled_map("copies", DEVMAP, 0..copies, &[interface])?;
        let copier = load(&copy(devices.as_fd()), ATTACH_TYPE_CPUMAP)?;
        let queue =
            new_filled_map("queue", CPUMAP, cpu..cpu + 1, &[slots, copier.as_raw_fd().cast_unsigned()])?;
        let id = bpf::id(queue.as_fd(), bpf::Kind::Map).map_err(|source| LoadError::Map {
            name: "queue".into(),
            action: "identify",
            source,
        })?;
        let program = load(&enqueue(queue.as_fd(), cpu), ATTACH_TYPE_XDP)?;
        Ok((
            Repeatable { program, _chain: None, _root: None, is_tc: false },
            format!("cpumap/{cpu}/map:{id}"),
        ))
    }
}

/// Creates a map with the same value for all keys.
fn new_filled_map(
    name: &str,
    kind: u32,
    keys: std::ops::Range<u32>,
    value: &[u32],
) -> Result<OwnedFd, LoadError> {
    let failed = |action| move |source| LoadError::Map { name: name.into(), action, source };
    let shape =
        MapShape { kind, key: 4, value: size_of_val(value) as u32, entries: keys.end, flags: 0, inner: None };
    let map = bpf::create_map(name, &shape).map_err(failed("create"))?;
    for key in keys {
        bpf::update(map.as_fd(), &key.to_ne_bytes(), bytemuck::cast_slice(value)).map_err(failed("write"))?;
    }
    Ok(map)
}

fn enqueue(queue: BorrowedFd<'_>, cpu: u32) -> Vec<bpf_insn> {
    [&[instruction(MOVE_CONSTANT, 3, 0, 0, 0)], &redirect(queue, cpu)[..]].concat()
}

fn copy(devices: BorrowedFd<'_>) -> Vec<bpf_insn> {
    let choose_flags = [
        // Registers 2 and 4 get the start and the end of the frame.
        instruction(LOAD_U32, 2, 1, 0, 0),
        instruction(LOAD_U32, 4, 1, 4, 0),
        instruction(ADD_CONSTANT, 2, 0, 0, COPIED_FROM_BYTES),
        instruction(MOVE_CONSTANT, 3, 0, 0, 0),
        instruction(IF_ABOVE, 2, 4, 1, 0),
        instruction(MOVE_CONSTANT, 3, 0, 0, BROADCAST),
    ];
    [&choose_flags[..], &redirect(devices, 0)].concat()
}

/// Assembles `return bpf_redirect_map(map, key, flags)`, with the flags in register 3.
fn redirect(map: BorrowedFd<'_>, key: u32) -> [bpf_insn; 5] {
    [
        instruction(LOAD_MAP, 1, MAP_BY_DESCRIPTOR, 0, map.as_raw_fd()),
        instruction(0, 0, 0, 0, 0),
        instruction(MOVE_CONSTANT, 2, 0, 0, key.cast_signed()),
        instruction(CALL, 0, 0, 0, REDIRECT_MAP),
        instruction(EXIT, 0, 0, 0, 0),
    ]
}

fn instruction(code: u8, destination: u8, source: u8, off: i16, imm: i32) -> bpf_insn {
    let registers = bpf_insn::new_bitfield_1(destination, source);
    bpf_insn { code, _bitfield_1: registers, off, imm }
}

/// Loads an XDP program. The agent's loader has no attach type for CPU maps.
fn load(instructions: &[bpf_insn], attach_type: u32) -> Result<OwnedFd, LoadError> {
    const PROG_LOAD: libc::c_int = 5;
    #[repr(C)]
    struct Attr {
        kind: u32,
        instruction_count: u32,
        instructions: u64,
        license: u64,
        unused: [u32; 11],
        attach_type: u32,
    }
    let mut attr = Attr {
        kind: bpf::PROG_TYPE_XDP,
        instruction_count: instructions.len() as u32,
        instructions: instructions.as_ptr() as u64,
        license: c"Dual MIT/GPL".as_ptr() as u64,
        unused: [0; 11],
        attach_type,
    };
    bpf::call_for_fd(PROG_LOAD, &mut attr).map_err(|source| LoadError::Program { source, log: String::new() })
}
