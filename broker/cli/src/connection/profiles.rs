//! The file with the profiles of a user.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use ironhub_client::atomic_file::write_secret;
use serde::{Deserialize, Serialize};

use super::{ConnectionError, HubOptions};

/// The contents of the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profiles {
    /// The profile that commands use if neither flags nor variables name a hub.
    pub current: Option<String>,
    pub profiles: BTreeMap<String, HubOptions>,
}

impl Profiles {
    /// Returns `ironhub/profiles.toml` in the user's configuration directory (XDG Base Directory Specification).
    pub fn path() -> Option<PathBuf> {
        let named = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
        let named = named.filter(|dir| dir.is_absolute());
        let dir = named.or_else(|| Some(std::env::home_dir()?.join(".config")))?;
        Some(dir.join("ironhub/profiles.toml"))
    }

    pub fn load() -> Result<Self, ConnectionError> {
        let Some(path) = Self::path() else { return Ok(Self::default()) };
        let reason = match fs::read_to_string(&path) {
            Ok(text) => match toml::from_str(&text) {
                Ok(profiles) => return Ok(profiles),
                // The complete error would quote the line, which can contain a key.
                Err(error) => error.message().to_owned(),
            },
            // After `su` or `runuser`, HOME can be the closed directory of another user.
            Err(error) if error.kind() == ErrorKind::NotFound || !path.exists() => {
                return Ok(Self::default());
            }
            Err(error) => error.to_string(),
        };
        Err(ConnectionError::Profiles(format!("cannot read {}: {reason}", path.display())))
    }

    /// Replaces the file. Only its owner can read it, because it contains keys.
    pub fn save(&self) -> Result<(), ConnectionError> {
        self.write()
            .map_err(|error| ConnectionError::Profiles(format!("cannot save profiles: {error:#}")))
    }

    fn write(&self) -> Result<(), Box<dyn std::error::Error>> {
        let path = Self::path().ok_or("set HOME or XDG_CONFIG_HOME")?;
        if let Some(dir) = path.parent() {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.map_err(|error| format!("creating {}: {error}", dir.display()))?;
        }
        Ok(write_secret(&path, toml::to_string(self)?.as_bytes())?)
    }

    pub fn get(&self, name: &str) -> Result<&HubOptions, ConnectionError> {
        self.profiles.get(name).filter(|options| options.names_hub()).ok_or_else(|| {
            ConnectionError::Profiles(format!(
                "profile {name:?} not found; see `ironhub profile list`"
            ))
        })
    }
}
