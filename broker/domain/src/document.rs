//! Documents that apply to the whole hub, such as jobs and configurations. They are stored in the system partition.
//!
//! For this module a document is an id, an ETag and bytes. The module that [`DocumentKind`] names defines the format of
//! the bytes.

use bytes::Bytes;

use crate::HubError;
use crate::limits::{CONFIGURATIONS_MAX, JOBS_MAX};
use crate::registry::{IfMatch, PutMode};

/// Files that all nodes of a hub need. There are about a dozen.
const SHARED_FILES_MAX: usize = 64;

/// The module to which a document belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DocumentKind {
    /// A configuration for automatic device management (service-protocols.md 2.11).
    Configuration,
    /// A job on many devices (service-protocols.md 2.9).
    Job,
    /// An import or export of the registry (service-protocols.md 2.10).
    Transfer,
    /// The routes, endpoints and enrichments; a hub has one such document (service-protocols.md 4.11).
    Routing,
    /// The nodes of the hub; a hub has one such document.
    Cluster,
    /// A file that all nodes need, such as the key of the certificate authority. Contains secrets.
    SharedFile,
    /// The settings of the hub; a hub has one such document (docs/SETTINGS.md).
    Settings,
}

impl DocumentKind {
    pub const ALL: [Self; 7] = [
        Self::Configuration,
        Self::Job,
        Self::Transfer,
        Self::Routing,
        Self::Cluster,
        Self::SharedFile,
        Self::Settings,
    ];

    /// The number of this kind in records and commands. Numbers must never be reused.
    pub const fn number(self) -> u8 {
        match self {
            Self::Configuration => 1,
            Self::Job => 2,
            Self::Transfer => 3,
            Self::Routing => 4,
            Self::Cluster => 6,
            Self::SharedFile => 7,
            Self::Settings => 5,
        }
    }

    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }

    /// The maximum number of documents of this kind.
    pub const fn max(self) -> usize {
        match self {
            Self::Configuration => CONFIGURATIONS_MAX,
            Self::Job | Self::Transfer => JOBS_MAX,
            Self::Routing | Self::Cluster | Self::Settings => 1,
            Self::SharedFile => SHARED_FILES_MAX,
        }
    }

    pub fn not_found(self, id: &str) -> HubError {
        match self {
            Self::Job | Self::Transfer => HubError::JobNotFound(id.to_owned()),
            Self::Configuration
            | Self::Routing
            | Self::Cluster
            | Self::SharedFile
            | Self::Settings => HubError::ConfigurationNotFound(id.to_owned()),
        }
    }

    fn exists(self, id: &str) -> HubError {
        match self {
            Self::Job | Self::Transfer => HubError::JobAlreadyExists(id.to_owned()),
            Self::Configuration
            | Self::Routing
            | Self::Cluster
            | Self::SharedFile
            | Self::Settings => HubError::ConfigurationAlreadyExists(id.to_owned()),
        }
    }

    fn too_many(self) -> HubError {
        let max = self.max();
        match self {
            Self::Job | Self::Transfer => HubError::TooManyJobs { max },
            Self::Configuration
            | Self::Routing
            | Self::Cluster
            | Self::SharedFile
            | Self::Settings => HubError::TooManyConfigurations { max },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// Case-sensitive, without zero bytes.
    pub id: String,
    /// Without quotes. Changes with every update.
    pub etag: String,
    pub body: Bytes,
}

/// Checks whether a document can be created or updated. `count` is the number of documents of its kind.
pub fn check_put(
    kind: DocumentKind,
    id: &str,
    existing: Option<&Document>,
    mode: &PutMode,
    count: usize,
) -> Result<(), HubError> {
    match (existing, mode) {
        (None, PutMode::Update(_)) => Err(kind.not_found(id)),
        (None, PutMode::Create | PutMode::CreateOrUpdate(_)) if count >= kind.max() => {
            Err(kind.too_many())
        }
        (None, _) => Ok(()),
        (Some(_), PutMode::Create) => Err(kind.exists(id)),
        (Some(existing), PutMode::Update(if_match) | PutMode::CreateOrUpdate(if_match)) => {
            if_match.check_tag(&existing.etag)
        }
    }
}

pub fn check_delete(
    kind: DocumentKind,
    id: &str,
    existing: Option<&Document>,
    if_match: &IfMatch,
) -> Result<(), HubError> {
    let existing = existing.ok_or_else(|| kind.not_found(id))?;
    if_match.check_tag(&existing.etag)
}
