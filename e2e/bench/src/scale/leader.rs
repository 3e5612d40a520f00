//! Measures failover time after the leader of three replicas is killed.

use std::time::{Duration, Instant};

use anyhow::Context;
use sluice_testkit::process::eventually;

use super::fleet::Fleet;
use super::operator::{Operator, policies};
use super::options::Options;
use super::policies::{ALL, Policies};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Kills the leader and edits a policy. Returns the seconds until the first and the last agent have the edit.
pub async fn killed(options: &Options) -> anyhow::Result<(f64, f64)> {
    let place = tempfile::tempdir()?;
    let mut saved = Policies::new(&policies(place.path()), options.classes)?;
    let mut replicas = Operator::three_replicas(place.path())?;
    let all: Vec<String> = replicas.iter().map(|one| one.address.to_string()).collect();
    let mut fleet = Fleet::new(place.path(), options.replicated, options.classes, all.join(","))?;
    replicas.iter_mut().try_for_each(Operator::start)?;
    replicas.iter().try_for_each(Operator::wait_ready)?;
    fleet.start();
    fleet.until(Instant::now(), |_, seen| seen.generation(ALL) == 1).await?;
    let leader = eventually(TIMEOUT, || Ok(replicas.iter().position(Operator::is_leader)));
    let leader = leader.context("no leader was elected")?;
    let killed = Instant::now();
    replicas[leader].kill()?;
    saved.edit()?;
    let decided = fleet.until(killed, |_, seen| seen.generation(ALL) == 2).await?;
    Ok((decided.until(0.0), decided.last()))
}
