//! A CNI's address pools, its settings that conflict with an XDP program, and the fix for each.

use std::collections::BTreeMap;

use ipnet::IpNet;
use sluice_crds::Kind;
use sluice_policy::{AttachMode, Filter, Hook, Interfaces};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CniSettings {
    /// `None` if Cilium is absent or uses no XDP.
    pub cilium: Option<CiliumXdp>,
    /// Felix tries to remove every XDP program that is not its own.
    pub calico_removes_xdp: bool,
    /// The networks from which Calico and Cilium assign pod addresses.
    pub pools: Vec<IpNet>,
    /// The API server has not answered for the pools since this process started.
    pub pools_unread: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CiliumXdp {
    /// The key of `cilium-config` that turns XDP on, with its value.
    setting: String,
    /// The Helm value that turns it off.
    fix: &'static str,
    /// Cilium's agent exits if it cannot attach.
    is_required: bool,
    /// Names, or prefixes that end in `+`. Empty if Cilium detects its devices.
    devices: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CniConflict {
    pub cni: &'static str,
    pub problem: String,
    pub fix: String,
    /// Sluice must not attach, because the CNI would not start.
    pub reserves_hook: bool,
}

impl CniConflict {
    pub fn message(&self) -> String {
        format!("{}: {}", self.problem, self.fix)
    }
}

impl CiliumXdp {
    /// Reads the data of the ConfigMap `cilium-config`.
    pub fn of(config: &BTreeMap<String, String>) -> Option<CiliumXdp> {
        const ACCELERATION: &str = "loadBalancer.acceleration=disabled";
        let keys = [
            ("enable-xdp-prefilter", "prefilter.enabled=false"),
            ("bpf-lb-acceleration", ACCELERATION),
            ("node-port-acceleration", ACCELERATION),
        ];
        let (key, value, fix) = keys.into_iter().find_map(|(key, fix)| {
            let value = config.get(key)?.trim();
            let is_off = ["", "disabled", "false"].contains(&value);
            if is_off { None } else { Some((key, value, fix)) }
        })?;
        let devices = config.get("devices").into_iter().flat_map(|list| list.split([' ', ',']));
        // A name with `!` excludes a device. Ignoring it can only report more conflicts, which is safe for Cilium.
        let devices =
            devices.filter(|name| !name.is_empty() && !name.starts_with('!')).map(str::to_owned).collect();
        Some(CiliumXdp {
            setting: format!("{key}: {value}"),
            fix,
            is_required: value != "best-effort",
            devices,
        })
    }

    /// Whether Cilium may use one of the selected interfaces. Only a selection by name can rule that out.
    fn may_use(&self, selected: &Interfaces) -> bool {
        let is_device = |name: &String| {
            self.devices.iter().any(|device| match device.strip_suffix('+') {
                Some(prefix) => name.starts_with(prefix),
                None => name == device,
            })
        };
        self.devices.is_empty()
            || selected.default_route
            || selected.outward
            || !selected.patterns.is_empty()
            || selected.names.iter().any(is_device)
    }

    pub fn conflict(&self) -> CniConflict {
        let effect = if self.is_required { "would not start" } else { "loses its acceleration" };
        CniConflict {
            cni: "Cilium",
            problem: format!(
                "cilium-config has `{}`, so Cilium {effect} where Sluice has the XDP hook",
                self.setting
            ),
            fix: format!(
                "set Cilium's Helm value {} and restart its agents, or name interfaces outside its value `devices`",
                self.fix
            ),
            reserves_hook: self.is_required,
        }
    }
}

impl CniSettings {
    /// Returns the conflict of a policy that attaches an XDP program to these interfaces.
    pub fn conflict(&self, kind: &str, selected: &Interfaces) -> Option<CniConflict> {
        if let Some(cilium) = &self.cilium
            && cilium.may_use(selected)
        {
            let mut conflict = cilium.conflict();
            // No other kind has a choice of hooks.
            if kind == Kind::XdpFilter.name() {
                conflict.fix.push_str(", or set attach.hook TcIngress");
            }
            return Some(conflict);
        }
        self.calico_removes_xdp.then(calico_conflict)
    }
}

pub fn uses_xdp(filter: &Filter) -> bool {
    filter.hook == Hook::Xdp && filter.attach != AttachMode::Offload
}

pub fn calico_conflict() -> CniConflict {
    CniConflict {
        cni: "Calico",
        problem: "Felix keeps trying to remove Sluice's XDP program, which delays NetworkPolicies by many seconds".to_owned(),
        fix: r#"run `kubectl patch felixconfiguration default --type merge --patch '{"spec":{"xdpEnabled":false}}'`"#.to_owned(),
        reserves_hook: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cilium_reserves_the_hook_of_the_devices_that_it_must_accelerate() {
        let reserves = |config: &[(&str, &str)]| {
            let config = config.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let settings = CniSettings { cilium: CiliumXdp::of(&config), ..CniSettings::default() };
            let selected = Interfaces { names: vec!["eth1".into()], ..Interfaces::default() };
            for kind in ["XdpFilter", "XdpLoadBalancer", "XdpProtection"] {
                assert_eq!(
                    settings.conflict(kind, &selected)?.fix.contains("TcIngress"),
                    kind == "XdpFilter"
                );
            }
            settings.conflict("XdpFilter", &selected).map(|conflict| conflict.reserves_hook)
        };
        let native = ("bpf-lb-acceleration", "native");
        assert_eq!(reserves(&[("bpf-lb-acceleration", "disabled"), ("enable-xdp-prefilter", "false")]), None);
        assert_eq!(reserves(&[("bpf-lb-acceleration", "best-effort")]), Some(false));
        assert_eq!(reserves(&[("enable-xdp-prefilter", "true")]), Some(true));
        assert_eq!(reserves(&[native]), Some(true));
        assert_eq!(reserves(&[native, ("devices", "bond0,eth+")]), Some(true));
        assert_eq!(reserves(&[native, ("devices", "eth0 eth10")]), None);
    }
}
