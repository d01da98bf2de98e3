//! Errors of the blob storage.

use std::io;

use ironhub_client::container_name::InvalidContainerName;
use ironhub_domain::blob::BlobRefusal;
use ironhub_domain::blob::lease::LeaseError;
use ironhub_domain::blob::record::BLOCKS_MAX;

use super::blocks::{ID_BYTES_MAX, ListError};
use super::checksum::Mismatch;
use super::containers::CONTAINERS_MAX;
use super::http::batch::REQUESTS_MAX;
use super::name::NameError;
use super::sas::SasError;

/// Why a storage operation failed. The text is for clients; [`BlobError::Io`] and [`BlobError::Remote`] are also
/// logged.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// The blob name is invalid.
    #[error("{0}")]
    Name(#[from] NameError),
    /// The signature is invalid or does not permit the operation.
    #[error("{0}")]
    Sas(#[from] SasError),
    /// A header that the operation needs is missing.
    #[error("the header {0} is missing")]
    HeaderMissing(&'static str),
    /// A header has an unsupported value.
    #[error("the header {0} has a value that is not supported")]
    HeaderValue(String),
    /// A query parameter has an unsupported value.
    #[error("the query parameter {0} has a value that is not supported")]
    QueryValue(&'static str),
    /// The operation is not supported.
    #[error("this operation is not supported")]
    Unsupported,
    /// The operation belongs to this feature of Azure Blob Storage.
    #[error("this storage does not support {0}")]
    UnsupportedOperation(&'static str),
    /// A header needs an unsupported feature.
    #[error("this storage does not support {feature}; remove the header {name}")]
    UnsupportedHeader {
        /// The header.
        name: &'static str,
        /// The feature of Azure Blob Storage.
        feature: &'static str,
    },
    /// A query parameter needs an unsupported feature.
    #[error("this storage does not support {feature}; remove the query parameter {name}")]
    UnsupportedParameter {
        /// The parameter.
        name: &'static str,
        /// The feature of Azure Blob Storage.
        feature: &'static str,
    },
    /// The access tier is not an online tier of block blobs.
    #[error("the access tier must be Hot, Cool, Cold or Smart")]
    AccessTier,
    /// The source of a copy has another host name than the request.
    #[error("the source of a copy must be in this storage, with the same host name as the request")]
    CopyAcrossAccounts,
    /// The client wants to abort a copy.
    #[error("there is no pending copy; every copy is complete when its request is answered")]
    NoPendingCopy,
    /// A condition for the source of a copy is not met.
    #[error("a condition for the source of the copy is not met")]
    SourceConditionNotMet {
        /// The operation is not Copy Blob, but one of those that are named "From URL".
        is_from_url: bool,
    },
    /// A batch is malformed.
    #[error(
        "a batch must be a multipart/mixed body with 1 to {REQUESTS_MAX} requests that delete a blob or set its tier"
    )]
    Batch,
    /// The name of a metadata item has an invalid character.
    #[error("metadata names must consist of letters, digits, '_', '-' and '.'")]
    MetadataName,
    /// The blob does not exist.
    #[error("the blob does not exist")]
    NotFound,
    /// The blob already exists, and the request may only create it.
    #[error("the blob already exists")]
    AlreadyExists,
    /// The container name is invalid.
    #[error("{0}")]
    ContainerName(#[from] InvalidContainerName),
    /// The container does not exist.
    #[error("the container does not exist")]
    ContainerNotFound,
    /// The container already exists.
    #[error("the container already exists")]
    ContainerExists,
    /// Only the hub itself may do this with the container of uploads.
    #[error("only the hub itself can do this with the container of uploads")]
    ContainerOfHub,
    /// The hub has reached its limit of containers.
    #[error("too many containers, the maximum is {CONTAINERS_MAX}")]
    TooManyContainers,
    /// The text is not the URL of a container with a signature.
    #[error("the container URL {0}")]
    ContainerUrl(&'static str),
    /// A line is too long or not UTF-8, in a blob that is read line by line.
    #[error("a line of the blob has more than {max} bytes, or is not UTF-8")]
    Line {
        /// Limit in bytes.
        max: usize,
    },
    /// A header has no name after `x-ms-meta-`.
    #[error("the name of a metadata item is empty")]
    EmptyMetadataName,
    /// A condition of the request is not met.
    #[error("a condition of the request is not met")]
    ConditionNotMet,
    /// The blob's lease does not permit the operation.
    #[error("{0}")]
    Lease(#[from] LeaseError),
    /// The container's lease does not permit the operation.
    #[error("{0}")]
    ContainerLease(LeaseError),
    /// The client already has the current version of the blob.
    #[error("the blob was not modified")]
    NotModified,
    /// The range begins after the end of the blob.
    #[error("the range begins after the end of the blob")]
    Range {
        /// Length of the blob in bytes.
        size: u64,
    },
    /// The block list is invalid.
    #[error("{0}")]
    BlockList(#[from] ListError),
    /// The block list names a block that does not exist.
    #[error("the specified block list is invalid: it contains a block that was not uploaded")]
    UnknownBlock,
    /// The block id is invalid, or its length differs from that of the blob's other uncommitted blocks.
    #[error(
        "block ids must be 1 to {ID_BYTES_MAX} bytes in base64, with the same length for all blocks of a blob"
    )]
    BlockId,
    /// The blob has as many uncommitted blocks as a block list can name.
    #[error("too many uncommitted blocks, the maximum is {BLOCKS_MAX} per blob")]
    TooManyBlocks,
    /// The body is longer than permitted.
    #[error("body too large, the maximum is {max} bytes")]
    TooLarge {
        /// Limit in bytes.
        max: u64,
    },
    /// The body ended before its announced length, or its framing broke.
    #[error("the body is shorter than its Content-Length")]
    Incomplete,
    /// The body arrived too slowly.
    #[error("the body did not arrive in time")]
    TooSlow,
    /// The body does not match an announced checksum.
    #[error("{0}")]
    Checksum(#[from] Mismatch),
    /// Too few nodes have enough free disk space.
    #[error("there is not enough disk space")]
    Full,
    /// The device has reached its storage quota.
    #[error(
        "the device can store at most {max} bytes; delete files, or increase upload.device_quota_bytes"
    )]
    Quota {
        /// Limit in bytes.
        max: u64,
    },
    /// Too many transfers at the same time. The client may retry.
    #[error("too many concurrent transfers, retry later")]
    Busy,
    /// The operation is not possible now, for this reason. The client may retry.
    #[error("{0}, retry later")]
    Unavailable(&'static str),
    /// No node has an intact copy of a part of the blob.
    #[error("the content of the blob is damaged on all nodes; upload it again")]
    Lost,
    /// Reading or writing the disk failed.
    #[error("storage failed: {0}")]
    Io(io::Error),
    /// The external storage refused a request or returned an unexpected answer.
    #[error("external storage: {0}")]
    Remote(String),
}

impl From<io::Error> for BlobError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _ => Self::Io(error),
        }
    }
}

impl From<BlobRefusal> for BlobError {
    fn from(refusal: BlobRefusal) -> Self {
        match refusal {
            BlobRefusal::ContainerNotFound => Self::ContainerNotFound,
            BlobRefusal::ContainerExists => Self::ContainerExists,
            BlobRefusal::NotFound => Self::NotFound,
            BlobRefusal::AlreadyExists => Self::AlreadyExists,
            BlobRefusal::ConditionNotMet => Self::ConditionNotMet,
            BlobRefusal::NotModified => Self::NotModified,
            BlobRefusal::Lease(error) => Self::Lease(error),
            BlobRefusal::NoRoom => Self::Full,
            BlobRefusal::UnknownBlock => Self::UnknownBlock,
            BlobRefusal::BlockIdLength => Self::BlockId,
            BlobRefusal::TooManyBlocks => Self::TooManyBlocks,
            BlobRefusal::DeadlinePassed => {
                Self::Unavailable("the nodes took too long to store the content")
            }
        }
    }
}
