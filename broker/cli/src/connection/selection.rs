//! Decides which hub a command uses (docs/reference/cli.md).
//!
//! The sources are flags, variables, the current profile and the default data directory. The first source that names a hub
//! decides. The sources after it describe another hub, so they must not direct a request or supply a credential.

use std::fmt;
use std::path::{Path, PathBuf};

use ironhub_client::{DeviceConnectionString, ServiceConnectionString};
use ironhub_domain::auth::is_same_host;
use serde::{Deserialize, Serialize};

use super::profiles::Profiles;
use super::{ConnectionError, HTTPS_PORT};
use crate::hub_files::{
    DATA_DIR_VARIABLE, EVENT_HUB_VARIABLE, HubFiles, SERVICE_VARIABLE, STORAGE_VARIABLE,
    admin_address,
};

/// Variable with the name of a profile.
pub const PROFILE_VARIABLE: &str = "IRONHUB_PROFILE";
/// Default data directory of `ironhub serve`.
const DATA_DIR: &str = "data";
/// Working directory of the service of the Debian package. All users can see that it exists, but not what it contains.
const SERVICE_DIR: &str = "/var/lib/ironhub";

/// The description of a hub in one source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HubOptions {
    /// Name of a profile, which supplies the options that are not set here.
    #[serde(skip)]
    pub profile: Option<String>,
    pub connection_string: Option<String>,
    pub data_dir: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    /// Address of an admin listener.
    pub admin: Option<String>,
    pub eventhub_connection_string: Option<String>,
    pub storage_connection_string: Option<String>,
    /// Name of a variable that would select a hub, but is empty.
    #[serde(skip)]
    pub empty_variable: Option<String>,
}

impl HubOptions {
    /// Reads the variables of this process.
    pub fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Empty variables count as not set, but they must not lead to a profile.
    pub(super) fn from_variables(read: impl Fn(&str) -> Option<String>) -> Self {
        let connection_string = non_empty(read(SERVICE_VARIABLE));
        Self {
            profile: non_empty(read(PROFILE_VARIABLE)),
            data_dir: non_empty(read(DATA_DIR_VARIABLE)).map(PathBuf::from),
            ca_file: non_empty(read("IRONHUB_CA_FILE")).map(PathBuf::from),
            admin: non_empty(read("IRONHUB_ADMIN")),
            eventhub_connection_string: non_empty(read(EVENT_HUB_VARIABLE))
                .filter(|_| connection_string.is_some()),
            storage_connection_string: non_empty(read(STORAGE_VARIABLE)),
            connection_string,
            empty_variable: [SERVICE_VARIABLE, PROFILE_VARIABLE, DATA_DIR_VARIABLE]
                .into_iter()
                .find(|name| read(name).is_some_and(|value| value.trim().is_empty()))
                .map(str::to_owned),
        }
    }

    /// Whether these options select a hub, and not only a detail such as its CA file.
    pub fn names_hub(&self) -> bool {
        self.profile.is_some() || self.connection_string.is_some() || self.data_dir.is_some()
    }

    fn or(self, other: Self) -> Self {
        Self {
            profile: self.profile.or(other.profile),
            connection_string: self.connection_string.or(other.connection_string),
            data_dir: self.data_dir.or(other.data_dir),
            ca_file: self.ca_file.or(other.ca_file),
            admin: self.admin.or(other.admin),
            eventhub_connection_string: self
                .eventhub_connection_string
                .or(other.eventhub_connection_string),
            storage_connection_string: self
                .storage_connection_string
                .or(other.storage_connection_string),
            empty_variable: self.empty_variable.or(other.empty_variable),
        }
    }

    /// Returns the data directory if it contains another hub than that of the connection string.
    fn contradicting_dir(&self) -> Option<&Path> {
        let given = ServiceConnectionString::parse(self.connection_string.as_deref()?).ok()?;
        let dir = self.data_dir.as_deref()?;
        let files = HubFiles::read(dir).ok()??;
        let own = ServiceConnectionString::parse(files.service.as_deref()?).ok()?;
        let is_elsewhere =
            !is_same_host(&own.host, &given.host) || is_other_port(&files, given.port);
        // Another key alone can be the secondary key.
        let storage = &self.storage_connection_string;
        let has_other_keys =
            given.policy == own.policy && storage.is_some() && *storage != files.storage;
        (given.key != own.key && (is_elsewhere || has_other_keys)).then_some(dir)
    }
}

/// Returns `./data`, or else the data directory of the service, if one is installed.
fn default_dir() -> PathBuf {
    let service = Path::new(SERVICE_DIR);
    if !Path::new(DATA_DIR).exists() && service.exists() {
        service.join(DATA_DIR)
    } else {
        DATA_DIR.into()
    }
}

fn non_empty(value: Option<String>) -> Option<String> {
    value.filter(|text| !text.trim().is_empty())
}

/// The source that named the hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Flags,
    Variables,
    Profile(String),
    Default,
}

/// The hub of a command.
#[derive(Clone, Debug)]
pub struct Selection {
    pub origin: Origin,
    pub options: HubOptions,
    /// Replaces a missing data directory. With a connection string, its files count only if they are of the same hub.
    fallback_dir: PathBuf,
    /// `IRONHUB_CA_FILE`, for flags that name a hub but no CA. It cannot direct a request to another hub.
    fallback_ca: Option<PathBuf>,
}

impl Selection {
    /// Selects the hub by these flags, the variables of this process and the profiles of its user.
    pub fn find(flags: HubOptions) -> Result<Self, ConnectionError> {
        Self::find_with(flags, HubOptions::from_environment())
    }

    pub(super) fn find_with(
        flags: HubOptions,
        variables: HubOptions,
    ) -> Result<Self, ConnectionError> {
        Self::decide(flags, variables, Profiles::load, &default_dir())
    }

    /// `profiles` is called only if they matter, so that a damaged file does not affect other command lines.
    pub(super) fn decide(
        flags: HubOptions,
        variables: HubOptions,
        profiles: impl FnOnce() -> Result<Profiles, ConnectionError>,
        default_dir: &Path,
    ) -> Result<Self, ConnectionError> {
        let mut selection = Self {
            origin: Origin::Flags,
            options: flags.clone(),
            fallback_dir: variables.data_dir.clone().unwrap_or_else(|| default_dir.to_owned()),
            fallback_ca: variables.ca_file.clone(),
        };
        if !flags.names_hub() {
            if variables.profile.is_some() && variables.connection_string.is_some() {
                return Err(ConnectionError::Ambiguous);
            }
            if let Some(dir) = variables.contradicting_dir() {
                return Err(ConnectionError::Contradiction(dir.to_owned()));
            }
            selection.origin =
                if variables.names_hub() { Origin::Variables } else { Origin::Default };
            selection.options = flags.clone().or(variables);
        }
        let named = selection.options.profile.clone();
        if named.is_some() || selection.origin == Origin::Default {
            let profiles = profiles()?;
            if let Some(name) = named.or_else(|| profiles.current.clone()) {
                if let Some(variable) = selection.options.empty_variable {
                    return Err(ConnectionError::EmptyVariable { variable, profile: name });
                }
                selection.options = flags.or(profiles.get(&name)?.clone());
                selection.origin = Origin::Profile(name);
                selection.fallback_ca = None;
            }
        }
        Ok(selection)
    }

    /// The data directory in which the command looks for the files of the hub.
    pub fn dir(&self) -> &Path {
        self.options.data_dir.as_deref().unwrap_or(&self.fallback_dir)
    }

    /// Reads the files of the selected hub, if it is on this machine.
    pub(crate) fn files(&self) -> Result<Option<HubFiles>, ConnectionError> {
        let files = HubFiles::read(self.dir());
        let Some(text) = &self.options.connection_string else { return files };
        let files = match files {
            // If there is a connection string, problems with a directory that it did not come with do not matter.
            // Variables may come from `ironhub env` of another user.
            Err(_) if self.options.data_dir.is_none() || self.origin == Origin::Variables => None,
            outcome => outcome?,
        };
        Ok(files.and_then(|files| restrict(files, text, self.options.data_dir.is_some())))
    }

    /// Whether [`Self::dir`] contains the selected hub.
    pub(crate) fn is_local(&self) -> bool {
        self.files().ok().flatten().is_some_and(|files| files.service.is_some())
    }

    /// The address of the admin listener of a node, if it is known.
    pub fn admin(&self) -> Option<String> {
        self.options.admin.clone().or_else(|| match self.options.connection_string {
            // A node that has not joined a hub has no `hub.env` yet.
            None => admin_address(self.dir()),
            Some(_) => self.files().ok()??.admin.map(|address| address.to_string()),
        })
    }

    pub(crate) fn ca_file(&self, files: Option<&HubFiles>) -> Option<PathBuf> {
        let of_hub = files.and_then(|files| files.ca_file.clone());
        let fallback = self.fallback_ca.clone();
        let implied =
            if self.options.data_dir.is_some() { of_hub.or(fallback) } else { fallback.or(of_hub) };
        self.options.ca_file.clone().or(implied)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flags => f.write_str("flags"),
            Self::Variables => f.write_str("variables"),
            Self::Profile(name) => write!(f, "profile {name}"),
            Self::Default => f.write_str("default data directory"),
        }
    }
}

/// Keeps those parts of the files that can be used with a connection string.
///
/// Several hubs can be named `localhost`, so only the same key proves that the files are of the same hub. Without this
/// proof, the command uses nothing that would give it access to the hub of the files.
fn restrict(
    mut files: HubFiles,
    connection_string: &str,
    is_same_source: bool,
) -> Option<HubFiles> {
    let own = ServiceConnectionString::parse(files.service.as_deref()?).ok()?;
    let (host, port, policy, key) = match ServiceConnectionString::parse(connection_string) {
        Ok(service) => (service.host, service.port, service.policy, service.key),
        Err(_) => DeviceConnectionString::parse(connection_string)
            .map(|device| (device.host, device.port, String::new(), device.key))
            .ok()?,
    };
    if !is_same_host(&own.host, &host) {
        return None;
    }
    let has_other_port = is_other_port(&files, port);
    // The string also fits a restored copy, so only a directory that came with it says which of them is meant.
    if !is_same_source || has_other_port {
        files.hub_id = None;
    }
    if key == own.key {
        return Some(files);
    }
    // Another key of the same policy is rarely the secondary key, and usually the key of another hub.
    let is_other_owner = policy == own.policy && !is_same_source;
    if is_other_owner || has_other_port {
        return Some(HubFiles { ca_file: files.ca_file, ..HubFiles::default() });
    }
    Some(HubFiles { event_hub: None, admin: None, ..files })
}

fn is_other_port(files: &HubFiles, port: Option<u16>) -> bool {
    port.is_some_and(|port| port != files.https.map_or(HTTPS_PORT, |address| address.port()))
}
