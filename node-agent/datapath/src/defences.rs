//! Lets another thread read samples and arm rules while the data plane's own thread loads a program.

mod protection;
mod view;

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sluice_abi::SamplingRate;

pub use crate::armed::ClientRate;
use crate::error::Result;
use crate::tap::{FlowSamples, Tap};
pub use protection::{Protection, StandbyRule};
pub use view::{DefenceView, WantedRules};

/// No call waits for more than a few system calls of another thread.
#[derive(Clone)]
pub struct DefenceHandle {
    tap: Arc<Mutex<Tap>>,
    armed: Arc<Mutex<Armed>>,
}

/// The rules to arm, and the view through which they are written to the kernel.
#[derive(Default)]
struct Armed {
    view: Arc<DefenceView>,
    wanted: WantedRules,
}

impl DefenceHandle {
    pub(crate) fn new(tap: Tap) -> DefenceHandle {
        DefenceHandle { tap: Arc::new(Mutex::new(tap)), armed: Arc::default() }
    }

    pub fn view(&self) -> Arc<DefenceView> {
        lock(&self.armed).view.clone()
    }

    /// Replaces the armed rules. It leaves out those that the active plan does not allow. The caller repeats it while a rule is armed.
    pub fn arm(&self, rules: &[StandbyRule], open_ports: &BTreeSet<u16>) -> Result<()> {
        self.change_armed(|wanted| {
            wanted.rules = rules.to_vec();
            wanted.open_ports = open_ports.clone();
        })
    }

    /// Sets the rate of the programs that have the flow sampler. One in 0 stops it.
    ///
    /// The kernel samples less during a burst and whenever its ring is full, so the caller sets the rate again after each read.
    pub fn set_sampling_rate(&self, rate: SamplingRate) -> Result<()> {
        self.tap().set_flow_rate(rate)
    }

    /// Returns the flow samples since the previous call.
    pub fn flow_samples(&self) -> Result<FlowSamples> {
        let view = self.view();
        let mut flows = self.tap().take_flows()?;
        for sample in &mut flows.samples {
            sample.ifindex = view.attached.get(&sample.ifindex).copied().unwrap_or(sample.ifindex);
            if !view.has_flow_evidence {
                sample.flow = None;
            }
        }
        Ok(flows)
    }

    /// Returns a descriptor that is readable while the ring has samples.
    pub fn ring(&self) -> Arc<OwnedFd> {
        self.tap().ring_map.clone()
    }

    pub(crate) fn tap(&self) -> MutexGuard<'_, Tap> {
        lock(&self.tap)
    }

    pub(crate) fn change_armed(&self, change: impl FnOnce(&mut WantedRules)) -> Result<()> {
        let Armed { view, wanted } = &mut *lock(&self.armed);
        change(wanted);
        view.write(wanted)
    }

    /// Replaces the view, and adapts this process's armed rules to it.
    pub(crate) fn publish(&self, new: DefenceView) -> Result<()> {
        let Armed { view, wanted } = &mut *lock(&self.armed);
        *view = Arc::new(new);
        if wanted.rules.is_empty() { Ok(()) } else { view.write(wanted) }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
