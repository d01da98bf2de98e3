//! Documents that apply to the whole hub, such as jobs and configurations. They are stored in the system partition.
//! Enrollments and registrations are documents too. There can be millions, so they are spread over the device partitions.
//!
//! For this module a document is an id, an ETag and bytes. The module that [`DocumentKind`] names defines the format of
//! the bytes.

use bytes::Bytes;

use crate::HubError;
use crate::limits::{CONFIGURATIONS_MAX, JOBS_MAX};
use crate::provisioning::{GROUPS_MAX, LINKED_HUBS_MAX};
use crate::registry::{IfMatch, PutMode};
use crate::topics::limits::ACCOUNTS_MAX;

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
    /// The nodes of the hub, and the table of their replicas: one document each.
    Cluster,
    /// A file that all nodes need, such as the key of the certificate authority. Contains secrets.
    SharedFile,
    /// The settings of the hub; a hub has one such document (docs/reference/settings.md).
    Settings,
    /// The enrollment of one device (docs/features/provisioning.md).
    Enrollment,
    /// An enrollment group. Contains secrets.
    EnrollmentGroup,
    /// The result of a device's registrations.
    Registration,
    /// Another hub to which devices can be assigned. Contains secrets.
    LinkedHub,
    /// The authority that issues certificates to devices, with its key; a hub has at most one.
    DeviceAuthority,
    /// The [layout](crate::partition::PartitionLayout) of the partitions, from their first doubling on.
    Layout,
    /// How far one consumer group has read one event log.
    Positions,
    /// An entry of the list of changes.
    Change,
    /// The members and offsets of a [Kafka group](crate::kafka).
    KafkaGroup,
    /// An [account](crate::topics::Account) for free topics. Contains the hash of its password.
    Account,
    /// The [rules](crate::topics::RuleList) for free topics; a hub has at most one such document.
    TopicRules,
    /// A [loss](crate::loss) of data. Since version 0.3.
    Loss,
}

impl DocumentKind {
    pub const ALL: [Self; 19] = [
        Self::Configuration,
        Self::Job,
        Self::Transfer,
        Self::Routing,
        Self::Cluster,
        Self::SharedFile,
        Self::Settings,
        Self::Enrollment,
        Self::EnrollmentGroup,
        Self::Registration,
        Self::LinkedHub,
        Self::DeviceAuthority,
        Self::Layout,
        Self::Positions,
        Self::Change,
        Self::KafkaGroup,
        Self::Account,
        Self::TopicRules,
        Self::Loss,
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
            Self::Layout => 8,
            Self::Positions => 9,
            Self::Change => 10,
            Self::KafkaGroup => 11,
            Self::Account => 12,
            Self::TopicRules => 13,
            Self::Loss => 14,
            Self::Enrollment => 27,
            Self::EnrollmentGroup => 28,
            Self::Registration => 29,
            Self::LinkedHub => 30,
            Self::DeviceAuthority => 31,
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
            Self::Routing
            | Self::Settings
            | Self::DeviceAuthority
            | Self::Layout
            | Self::TopicRules => 1,
            Self::Account => ACCOUNTS_MAX,
            Self::Cluster => 2,
            Self::SharedFile => SHARED_FILES_MAX,
            Self::EnrollmentGroup => GROUPS_MAX,
            Self::LinkedHub => LINKED_HUBS_MAX,
            // Only services create enrollments, like devices. A setting limits the registrations of all partitions.
            Self::Enrollment | Self::Registration => usize::MAX,
            // The system leader deletes those of deleted groups, the oldest changes, and dismissed losses.
            Self::Positions | Self::Change | Self::Loss => usize::MAX,
            // The coordinator has the limit, so that a commit need not count them.
            Self::KafkaGroup => usize::MAX,
        }
    }

    /// Whether the documents are in the device partitions, each in that of its id.
    pub const fn is_partitioned(self) -> bool {
        matches!(self, Self::Enrollment | Self::Registration)
    }

    /// Whether the nodes that do not write the documents only show them to people, and need not notice their changes.
    pub const fn is_informational(self) -> bool {
        matches!(self, Self::Positions | Self::Change | Self::KafkaGroup | Self::Loss)
    }

    /// The name in errors, for documents without errors of their own.
    const fn name(self) -> Option<&'static str> {
        match self {
            Self::Enrollment => Some("enrollment"),
            Self::EnrollmentGroup => Some("enrollment group"),
            Self::Registration => Some("registration"),
            Self::LinkedHub => Some("linked hub"),
            Self::Account => Some("account"),
            Self::TopicRules => Some("list of rules"),
            Self::DeviceAuthority => Some("device authority"),
            _ => None,
        }
    }

    pub fn not_found(self, id: &str) -> HubError {
        match (self, self.name()) {
            (Self::EnrollmentGroup, _) => HubError::EnrollmentGroupNotFound(id.to_owned()),
            (_, Some(name)) => HubError::ProvisioningNotFound(format!("{name} {id:?}")),
            (Self::Job | Self::Transfer, _) => HubError::JobNotFound(id.to_owned()),
            _ => HubError::ConfigurationNotFound(id.to_owned()),
        }
    }

    fn exists(self, id: &str) -> HubError {
        match (self, self.name()) {
            (_, Some(name)) => HubError::ProvisioningAlreadyExists(format!("{name} {id:?}")),
            (Self::Job | Self::Transfer, _) => HubError::JobAlreadyExists(id.to_owned()),
            _ => HubError::ConfigurationAlreadyExists(id.to_owned()),
        }
    }

    fn too_many(self) -> HubError {
        let max = self.max();
        match (self, self.name()) {
            (_, Some(name)) => {
                HubError::InvalidArgument(format!("too many {name}s, the maximum is {max}"))
            }
            (Self::Job | Self::Transfer, _) => HubError::TooManyJobs { max },
            _ => HubError::TooManyConfigurations { max },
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
    /// A partition also counts the documents of a partitioned kind that have the same label, such as the registrations of
    /// one enrollment group. Empty for none.
    pub label: String,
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
