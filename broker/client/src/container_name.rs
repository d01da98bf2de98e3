//! Names of containers in the hub's own storage.

use std::fmt;

/// Minimum and maximum length in characters (Azure Blob Storage, naming containers).
const NAME_CHARS: std::ops::RangeInclusive<usize> = 3..=63;

/// The text is not a valid container name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a container name must have 3 to 63 lowercase letters, digits and single hyphens, and start and end with a letter or digit"
)]
pub struct InvalidContainerName;

/// A valid container name: 3 to 63 characters `a-z`, `0-9` and `-`, without leading, trailing or double hyphens. It can
/// be used as a directory name on every file system.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContainerName(String);

impl ContainerName {
    /// Validates a name.
    pub fn new(name: &str) -> Result<Self, InvalidContainerName> {
        let good = NAME_CHARS.contains(&name.len())
            && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            && name.split('-').all(|part| !part.is_empty());
        if good { Ok(Self(name.to_owned())) } else { Err(InvalidContainerName) }
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for ContainerName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ContainerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_of_azure() {
        let longest = "a".repeat(63);
        for good in ["abc", "0-9", "ironhub-uploads", "a1-b2-c3", &longest] {
            assert_eq!(ContainerName::new(good).unwrap().as_str(), good);
        }
        let too_long = "a".repeat(64);
        for bad in [
            "", "ab", "Abc", "a_b", "a--b", "-ab", "ab-", "..", "a.b", "$web", "a/b", "\u{e9}bc",
            &too_long,
        ] {
            assert_eq!(ContainerName::new(bad), Err(InvalidContainerName), "{bad}");
        }
    }
}
