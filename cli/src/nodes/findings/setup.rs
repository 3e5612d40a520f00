//! Checks how a NIC is set up for XDP: attach mode, offloads, queues and SR-IOV.

use sluice_proto::v1::NicVirtualFunction;

use super::finding::{Finding, Severity, Subject};

pub(super) fn check(subject: &Subject<'_>) -> Vec<Finding> {
    let checks = [
        foreign_program,
        generic_xdp,
        lro,
        vlan_stripping,
        single_queue,
        bypassing_functions,
        disabled_functions,
        spoofing_functions,
    ];
    checks.into_iter().filter_map(|check| check(subject)).collect()
}

fn foreign_program(subject: &Subject<'_>) -> Option<Finding> {
    let id = subject.nic.foreign.as_ref()?.id;
    let message = format!("another tool's XDP program (id {id}) is attached, so Sluice cannot use XDP here");
    let fix = format!("identify it with `bpftool prog show id {id}`; remove it if a policy is not Ready");
    Some(Finding::new(Severity::Note, "ForeignProgram", message, fix))
}

fn generic_xdp(subject: &Subject<'_>) -> Option<Finding> {
    if subject.nic.xdp_mode != "generic" {
        return None;
    }
    let supports_native_xdp = subject.has_xdp_feature("basic");
    let (severity, fix) = if supports_native_xdp {
        (
            Severity::Warning,
            "unless a filter's `attach.mode` asks for it, `kubectl sluice why` shows the driver's objection and the fix",
        )
    } else {
        (Severity::Note, "use a NIC with native XDP; `kubectl sluice why` shows the driver's objection")
    };
    let message = "XDP runs in generic mode, which costs several times as much per packet as native mode";
    Some(Finding::new(severity, "GenericXdp", message, fix))
}

/// Returns the command that turns an offload off, unless the driver does not allow that.
fn turn_off(subject: &Subject<'_>, name: &str, short_name: &str) -> Option<String> {
    let is_fixed = subject.details.offloads.iter().any(|offload| offload.name == name && offload.fixed);
    (!is_fixed).then(|| format!("run `ethtool -K {} {short_name} off`", subject.device))
}

fn lro(subject: &Subject<'_>) -> Option<Finding> {
    if !subject.nic.lro || !subject.is_hardware() {
        return None;
    }
    let message = "LRO merges received packets, and many drivers reject native XDP while it is on";
    let fix = turn_off(subject, "rx-lro", "lro")
        .unwrap_or_else(|| "turn LRO off in the hypervisor or the firmware".into());
    Some(Finding::new(Severity::Note, "LroEnabled", message, fix))
}

fn vlan_stripping(subject: &Subject<'_>) -> Option<Finding> {
    let hides_tags = subject.nic.vlan_stripping && !subject.has_xdp_feature("rx-vlan-tag");
    if !hides_tags || !subject.is_hardware() || !subject.details.has_vlan_devices {
        return None;
    }
    let message = "the NIC removes VLAN tags before XDP sees them, so rules cannot match `vlans`";
    let fix = turn_off(subject, "rx-vlan-hw-parse", "rxvlan")
        .unwrap_or_else(|| "select the VLAN devices instead".into());
    Some(Finding::new(Severity::Note, "VlanTagsStripped", message, fix))
}

fn single_queue(subject: &Subject<'_>) -> Option<Finding> {
    let Subject { nic, details, device } = subject;
    let uses_one_of_many = nic.channels == 1 && details.max_channels > 1;
    if !uses_one_of_many || !subject.has_own_program() || !subject.is_hardware() {
        return None;
    }
    let message =
        format!("the NIC uses 1 of {} queues, so one CPU filters all of its traffic", details.max_channels);
    let fix = format!("run `ethtool -L {device} combined N`, with N up to the number of CPUs");
    Some(Finding::new(Severity::Note, "SingleQueue", message, fix))
}

/// Reports SR-IOV virtual functions, whose traffic does not pass the interface's program.
fn bypassing_functions(subject: &Subject<'_>) -> Option<Finding> {
    let enabled = subject.details.sriov.as_ref()?.enabled;
    if enabled == 0 || !subject.has_own_program() {
        return None;
    }
    let message = format!(
        "traffic to its virtual functions ({enabled} enabled) bypasses the program on this interface"
    );
    let fix =
        "select the functions' own interfaces in the policy; Sluice cannot filter one inside a pod or a VM";
    Some(Finding::new(Severity::Note, "VfBypassesFilter", message, fix))
}

fn disabled_functions(subject: &Subject<'_>) -> Option<Finding> {
    let (first, indexes) = matching_functions(subject, |function| function.link_disabled)?;
    let fix =
        format!("run `ip link set {} vf {first} state auto`, and likewise for any others", subject.device);
    Some(Finding::new(
        Severity::Note,
        "VfLinkDisabled",
        format!("the link is forced down on VF {indexes}"),
        fix,
    ))
}

fn spoofing_functions(subject: &Subject<'_>) -> Option<Finding> {
    let (first, indexes) = matching_functions(subject, |function| !function.spoof_check)?;
    let message = format!("spoof checking is off on VF {indexes}, which can send from any MAC address");
    let fix =
        format!("run `ip link set {} vf {first} spoofchk on`, and likewise for any others", subject.device);
    Some(Finding::new(Severity::Note, "VfSpoofCheckOff", message, fix))
}

/// Returns the index of the first matching virtual function, and the indexes of all as text.
fn matching_functions(
    subject: &Subject<'_>,
    matches: fn(&NicVirtualFunction) -> bool,
) -> Option<(u32, String)> {
    let functions = subject.details.sriov.as_ref()?.functions.iter();
    let indexes: Vec<u32> =
        functions.filter(|function| matches(function)).map(|function| function.index).collect();
    let first = *indexes.first()?;
    let texts: Vec<String> = indexes.iter().map(u32::to_string).collect();
    Some((first, texts.join(", ")))
}
