//! The one rule for versions: the oldest agent that an operator serves is that of the previous release.

use semver::Version;

/// Whether this operator serves an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Support {
    #[default]
    Supported,
    /// The agent is older than the previous release. It keeps its stream and its plan, and gets no updates.
    Outdated,
}

impl Support {
    /// An agent with an unknown version is served, because it rejects any plan that it cannot read whole.
    pub fn of_agent(version: &str) -> Support {
        let own = Version::parse(env!("CARGO_PKG_VERSION")).expect("cargo accepts only valid versions");
        match Version::parse(version) {
            Ok(agent) => Support::between(&own, &agent),
            Err(_) => Support::Supported,
        }
    }

    /// Each release raises the minor version.
    fn between(operator: &Version, agent: &Version) -> Support {
        let previous_release = (operator.major, operator.minor.saturating_sub(1));
        if (agent.major, agent.minor) < previous_release { Support::Outdated } else { Support::Supported }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_agent_is_that_of_the_previous_release() {
        let operator = Version::new(0, 10, 2);
        for (agent, expected) in [
            ("0.8.7", Support::Outdated),
            ("0.9.0-rc.1", Support::Supported),
            ("0.9.0", Support::Supported),
            ("0.10.0", Support::Supported),
            ("0.11.0", Support::Supported),
        ] {
            assert_eq!(Support::between(&operator, &agent.parse().unwrap()), expected, "{agent}");
        }
    }

    /// A new major version fails here, because the rule must then name the last release of the one before.
    #[test]
    fn this_operator_serves_the_latest_recorded_release_and_no_earlier_one() {
        let fixtures = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../e2e/fixtures")).unwrap();
        let folders = fixtures.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut releases: Vec<Version> = folders.filter_map(|name| name.parse().ok()).collect();
        releases.sort();

        let previous = releases.pop().unwrap();
        assert_eq!(Support::of_agent(&previous.to_string()), Support::Supported);
        for release in releases {
            assert_eq!(Support::of_agent(&release.to_string()), Support::Outdated, "{release}");
        }
    }
}
