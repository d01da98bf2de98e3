//! The version that a hub works with. It rises when the operator finalizes an upgrade (docs/operations/upgrades.md).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::HubError;

/// The number of minor versions that a major one can have.
const MINORS: u16 = 1_000;

/// The major and the minor part of a version, such as `0.2`. A patch release changes no format and no rule.
///
/// A hub uses only the commands, fields and rules that its cluster version has, so each program of that version can be a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterVersion(pub u16);

impl ClusterVersion {
    /// The version of this program.
    pub const OWN: Self = match (
        u16::from_str_radix(env!("CARGO_PKG_VERSION_MAJOR"), 10),
        u16::from_str_radix(env!("CARGO_PKG_VERSION_MINOR"), 10),
    ) {
        (Ok(major), Ok(minor)) => Self::new(major, minor),
        _ => panic!("invalid version in Cargo.toml"),
    };

    /// Adds the features for fleets: stored positions of consumers, troubles, rate limits, staged rollouts and the list of changes.
    pub const V0_2: Self = Self::new(0, 2);

    /// Keeps events for their readers, gives each endpoint dead letters, and stores losses until the operator dismisses them.
    pub const V0_3: Self = Self::new(0, 3);

    /// For constants, such as the version that introduces a feature.
    pub const fn new(major: u16, minor: u16) -> Self {
        Self(major * MINORS + minor)
    }

    /// Refuses a feature that was introduced after this version.
    pub fn require(self, since: Self, feature: &str) -> Result<(), HubError> {
        if self >= since {
            return Ok(());
        }
        Err(HubError::InvalidArgument(format!(
            "{feature} requires version {since}, but the hub works as {self}; upgrade all nodes, and run `ironhub cluster finalize`"
        )))
    }

    /// Refuses a program that is too old to be a node of a hub with this version.
    pub fn admit(self, program: Self) -> Result<(), String> {
        if program >= self {
            return Ok(());
        }
        Err(format!(
            "the hub works as version {self}, so ironhub {program} cannot be one of its nodes. Use version {self} or newer. After \
             an upgrade is finalized, only an earlier backup leads back"
        ))
    }
}

/// The first release.
impl Default for ClusterVersion {
    fn default() -> Self {
        Self::new(0, 1)
    }
}

/// Also accepts the version of a program, such as `0.2.1-rc.1`.
impl FromStr for ClusterVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split('.').map(str::parse);
        match (parts.next(), parts.next()) {
            (Some(Ok(major)), Some(Ok(minor @ ..MINORS))) if major < u16::MAX / MINORS => {
                Ok(Self::new(major, minor))
            }
            _ => Err(format!("{text:?} is not a valid version")),
        }
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.0 / MINORS, self.0 % MINORS)
    }
}

impl TryFrom<String> for ClusterVersion {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<ClusterVersion> for String {
    fn from(version: ClusterVersion) -> Self {
        version.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_their_major_and_minor_numbers() {
        let versions = ["0.1.7", "0.2.0-dev", "0.10", "1.0.0"]
            .map(|text| text.parse::<ClusterVersion>().unwrap());
        assert_eq!(versions.map(String::from), ["0.1", "0.2", "0.10", "1.0"]);
        for (hub_at, hub) in versions.into_iter().enumerate() {
            for (at, other) in versions.into_iter().enumerate() {
                assert_eq!(hub.admit(other).is_ok(), at >= hub_at);
                assert_eq!(hub.require(other, "a feature").is_ok(), at <= hub_at);
            }
        }
        for invalid in ["", "1", "0.x", "0.1000", "66.0"] {
            assert!(invalid.parse::<ClusterVersion>().is_err(), "{invalid}");
        }
    }
}
