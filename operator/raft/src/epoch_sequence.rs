//! Lets readers of the state detect that they skipped an epoch.

/// Counts the epochs that this process has seen. The counter is local and not replicated, so all values compare equal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Step(u64);

impl PartialEq for Step {
    fn eq(&self, _: &Step) -> bool {
        true
    }
}

impl Eq for Step {}

impl Step {
    /// Whether no other epoch lies between `before` and this one.
    pub fn follows(self, before: Step) -> bool {
        self.0 <= before.0 + 1
    }

    /// Advances by one epoch.
    pub fn next(self) -> Step {
        Step(self.0 + 1)
    }

    /// Advances by an unknown number of epochs. Two steps are enough to make [`Step::follows`] false.
    pub(crate) fn leap(self) -> Step {
        Step(self.0 + 2)
    }
}
