//! Arms rules in a program that was loaded with private maps, by the code that an agent uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_plan::{Hash, NodePlan, Standby, StandbyDefence};

use crate::armed::ArmedMaps;
use crate::defences::{DefenceView, Protection, StandbyRule, WantedRules};
use crate::load::Loaded;
use crate::sets::KernelSet;

/// The view of a program with private maps.
pub struct Arming(DefenceView);

impl Arming {
    /// The defences count in the program's last slots. `sets` are those of [`Loaded::put_sets`].
    pub fn new(
        loaded: &Loaded,
        plan: &NodePlan,
        sets: &BTreeMap<String, AddressSet>,
        ingress: u32,
    ) -> crate::Result<Arming> {
        let protection = |settings: &Standby| Protection {
            settings: settings.clone(),
            interfaces: [ingress].into(),
            slots: settings.armable().zip((0..loaded.config().slots).rev()).collect(),
            set_bits: set_bits(plan, &settings.exempt_sets),
            has_generic_link: false,
        };
        let make = |(name, set)| Ok((name, Arc::new(KernelSet::make(Hash::default(), set)?)));
        Ok(Arming(DefenceView {
            sets: sets.clone().into_iter().map(make).collect::<crate::Result<_>>()?,
            protections: plan.standby.iter().map(protection).collect(),
            has_flow_evidence: true,
            maps: ArmedMaps::open(
                |map| loaded.shared(map).ok()?.try_clone_to_owned().ok(),
                loaded.config().multipliers,
            ),
            ..DefenceView::default()
        }))
    }

    /// The rules last for a minute.
    pub fn arm(&self, rules: &[StandbyRule], open_ports: &BTreeSet<u16>) -> crate::Result<()> {
        self.0.write(&WantedRules {
            rules: rules.to_vec(),
            open_ports: open_ports.clone(),
            check: Vec::new(),
        })
    }

    /// Arms the rules in a program whose test clock has this time.
    pub fn arm_at(&self, rules: &[StandbyRule], now: Duration) -> crate::Result<()> {
        self.0.write_at(&WantedRules { rules: rules.to_vec(), ..WantedRules::default() }, now)
    }
}

/// Returns a bit for each set's position in the plan, or `None` if the plan lacks a set.
fn set_bits(plan: &NodePlan, names: &[String]) -> Option<u64> {
    let mut bits = 0;
    for name in names {
        let position = plan.sets.iter().position(|set| set == name)?;
        bits |= 1 << position;
    }
    Some(bits)
}

impl StandbyRule {
    /// Returns a rule for every port, without flags, for the protection with an empty uid.
    pub fn plain(target: IpNet, protocol: u8, class: u8, action: u32) -> StandbyRule {
        StandbyRule {
            protection: String::new(),
            defence: StandbyDefence::NoReceiver,
            target,
            class,
            protocol,
            source_port: None,
            destination_port: None,
            action,
            flags: 0,
            limit: 1,
            source_limit: None,
            starts_exhausted: false,
            client_rates: Vec::new(),
            spared: Vec::new(),
            listed: Vec::new(),
            began: Instant::now(),
            passed_lengths: 0..0,
        }
    }
}
