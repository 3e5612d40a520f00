//! Links the program to the kfunc that returns the VLAN tag which a NIC stripped (Linux 6.8).

use std::sync::LazyLock;

use aya_obj::btf::{Btf, BtfKind};
use aya_obj::generated::{BPF_PSEUDO_KFUNC_CALL, bpf_insn};
use sluice_abi::RX_VLAN_TAG_CALL;

const CALL: u8 = 0x85;

/// The kfunc's id in the kernel's BTF. Parsing that BTF is slow, so it happens once, and only if a filter needs it.
static KFUNC: LazyLock<Option<u32>> = LazyLock::new(|| {
    Btf::from_sys_fs().ok()?.id_by_type_name_kind("bpf_xdp_metadata_rx_vlan_tag", BtfKind::Func).ok()
});

pub fn is_available() -> bool {
    KFUNC.is_some()
}

/// Replaces the placeholder calls. Without the kfunc they stay, and the verifier rejects the program.
pub fn link(instructions: &mut [bpf_insn]) {
    let Some(id) = *KFUNC else { return };
    let is_placeholder = |instruction: &bpf_insn| {
        instruction.code == CALL && instruction.src_reg() == 0 && instruction.imm == RX_VLAN_TAG_CALL
    };
    for call in instructions.iter_mut().filter(|instruction| is_placeholder(instruction)) {
        call.set_src_reg(BPF_PSEUDO_KFUNC_CALL as u8);
        call.imm = id.cast_signed();
    }
}
