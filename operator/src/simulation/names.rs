//! The host names of the simulated replicas and agents.

pub fn replica(index: usize) -> String {
    format!("replica-{index}")
}

pub fn agent(index: usize) -> String {
    format!("edge-{index}")
}
