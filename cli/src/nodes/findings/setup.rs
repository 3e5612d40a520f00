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
    let fix =
        format!("identify it with `bpftool prog show id {id}`; remove it, or use `attach.hook: TcIngress`");
    Some(Finding::new(Severity::Note, "ForeignProgram", message, fix))
}

fn generic_xdp(subject: &Subject<'_>) -> Option<Finding> {
    let (severity, fix) = match subject.has_xdp_feature("basic") {
        true => (
            Severity::Warning,
            "unless a filter's `attach.mode` asks for it, `kubectl sluice why` shows the driver's objection and the fix",
        ),
        false => {
            (Severity::Note, "use a NIC with native XDP; `kubectl sluice why` shows the driver's objection")
        }
    };
    let message = "XDP runs in generic mode, which costs several times as much per packet as native mode";
    (subject.nic.xdp_mode == "generic").then(|| Finding::new(severity, "GenericXdp", message, fix))
}

/// Returns the command that turns an offload off, unless the driver does not allow that.
fn turn_off(subject: &Subject<'_>, name: &str, short_name: &str) -> Option<String> {
    let is_fixed = subject.details.offloads.iter().any(|offload| offload.name == name && offload.fixed);
    (!is_fixed).then(|| format!("run `ethtool -K {} {short_name} off`", subject.device))
}

fn lro(subject: &Subject<'_>) -> Option<Finding> {
    let message = "LRO merges received packets, and many drivers reject native XDP while it is on";
    let fix = turn_off(subject, "rx-lro", "lro")
        .unwrap_or_else(|| "turn LRO off in the hypervisor or the firmware".into());
    (subject.nic.lro && subject.is_hardware())
        .then(|| Finding::new(Severity::Note, "LroEnabled", message, fix))
}

fn vlan_stripping(subject: &Subject<'_>) -> Option<Finding> {
    let hides_tags = subject.nic.vlan_stripping && !subject.has_xdp_feature("rx-vlan-tag");
    let message = "the NIC removes VLAN tags before XDP sees them, so rules cannot match `vlans`";
    let fix = turn_off(subject, "rx-vlan-hw-parse", "rxvlan")
        .unwrap_or_else(|| "select the VLAN devices instead".into());
    (hides_tags && subject.is_hardware() && subject.details.has_vlan_devices)
        .then(|| Finding::new(Severity::Note, "VlanTagsStripped", message, fix))
}

fn single_queue(subject: &Subject<'_>) -> Option<Finding> {
    let Subject { nic, details, device } = subject;
    let message =
        format!("the NIC uses 1 of {} queues, so one CPU filters all of its traffic", details.max_channels);
    let fix = format!("run `ethtool -L {device} combined N`, with N up to the number of CPUs");
    (subject.has_own_program() && subject.is_hardware() && nic.channels == 1 && details.max_channels > 1)
        .then(|| Finding::new(Severity::Note, "SingleQueue", message, fix))
}

fn bypassing_functions(subject: &Subject<'_>) -> Option<Finding> {
    let enabled = subject.details.sriov.as_ref()?.enabled;
    let message = format!(
        "traffic to its virtual functions ({enabled} enabled) bypasses the program on this interface"
    );
    let fix =
        "select the functions' own interfaces in the policy; Sluice cannot filter one inside a pod or a VM";
    (subject.has_own_program() && enabled > 0)
        .then(|| Finding::new(Severity::Note, "VfBypassesFilter", message, fix))
}

fn disabled_functions(subject: &Subject<'_>) -> Option<Finding> {
    let (first, all) = functions(subject, |function| function.link_disabled)?;
    let fix =
        format!("run `ip link set {} vf {first} state auto`, and likewise for any others", subject.device);
    Some(Finding::new(Severity::Note, "VfLinkDisabled", format!("the link is forced down on VF {all}"), fix))
}

fn spoofing_functions(subject: &Subject<'_>) -> Option<Finding> {
    let (first, all) = functions(subject, |function| !function.spoof_check)?;
    let message = format!("spoof checking is off on VF {all}, which can send from any MAC address");
    let fix =
        format!("run `ip link set {} vf {first} spoofchk on`, and likewise for any others", subject.device);
    Some(Finding::new(Severity::Note, "VfSpoofCheckOff", message, fix))
}

/// Returns the index of the first matching virtual function, and the indexes of all as text.
fn functions(subject: &Subject<'_>, matches: fn(&NicVirtualFunction) -> bool) -> Option<(u32, String)> {
    let all = subject.details.sriov.as_ref()?.functions.iter();
    let indexes: Vec<u32> = all.filter(|function| matches(function)).map(|function| function.index).collect();
    Some((*indexes.first()?, indexes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")))
}
