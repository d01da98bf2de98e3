//! The operation of a request, which depends on its method and the parameters `comp` and `restype`.

use hyper::Method;

use super::unsupported;
use crate::error::BlobError;
use crate::query::Query;
use crate::sas::Permission;

/// An operation of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    PutBlob,
    PutBlock,
    PutBlockList,
    SetMetadata,
    SetProperties,
    LeaseBlob,
    GetBlob,
    GetProperties,
    GetBlockList,
    DeleteBlob,
    SetTier,
    AbortCopy,
    CreateContainer,
    GetContainer,
    SetContainerMetadata,
    LeaseContainer,
    DeleteContainer,
    ListBlobs,
    ListContainers,
    GetAccessPolicies,
    GetAccount,
    GetService,
    Batch,
}

impl Operation {
    /// Parses method and query. Refuses requests that are another operation in Azure, such as those for snapshots and
    /// tags.
    pub(super) fn parse(method: &Method, query: &Query) -> Result<Self, BlobError> {
        unsupported::check_query(query)?;
        let restype = query.single("restype")?.map(str::to_ascii_lowercase);
        let comp = query.single("comp")?.map(str::to_ascii_lowercase);
        let found = match (method.as_str(), restype.as_deref(), comp.as_deref()) {
            ("PUT", None, None) => Self::PutBlob,
            ("PUT", None, Some("block")) => Self::PutBlock,
            ("PUT", None, Some("blocklist")) => Self::PutBlockList,
            ("PUT", None, Some("metadata")) => Self::SetMetadata,
            ("PUT", None, Some("properties")) => Self::SetProperties,
            ("PUT", None, Some("lease")) => Self::LeaseBlob,
            ("PUT", None, Some("tier")) => Self::SetTier,
            ("PUT", None, Some("copy")) => Self::AbortCopy,
            ("GET", None, None) => Self::GetBlob,
            ("GET", None, Some("blocklist")) => Self::GetBlockList,
            ("HEAD", None, None) | ("GET" | "HEAD", None, Some("metadata")) => Self::GetProperties,
            ("DELETE", None, None) => Self::DeleteBlob,
            ("GET", None, Some("list")) => Self::ListContainers,
            ("PUT", Some("container"), None) => Self::CreateContainer,
            ("PUT", Some("container"), Some("metadata")) => Self::SetContainerMetadata,
            ("PUT", Some("container"), Some("lease")) => Self::LeaseContainer,
            ("GET" | "HEAD", Some("container"), None | Some("metadata")) => Self::GetContainer,
            ("GET", Some("container"), Some("list")) => Self::ListBlobs,
            ("DELETE", Some("container"), None) => Self::DeleteContainer,
            ("GET" | "HEAD", Some("container"), Some("acl")) => Self::GetAccessPolicies,
            ("GET" | "HEAD", Some("account"), Some("properties")) => Self::GetAccount,
            ("GET", Some("service"), Some("properties")) => Self::GetService,
            ("POST", Some("container") | None, Some("batch")) => Self::Batch,
            ("PUT" | "GET" | "HEAD" | "DELETE", restype, comp)
            | ("POST", restype, comp @ Some(_)) => {
                let is_known = matches!(restype, None | Some("container"));
                let unknown = BlobError::QueryValue(if is_known { "comp" } else { "restype" });
                return Err(unsupported::refuse_operation(comp).unwrap_or(unknown));
            }
            _ => return Err(BlobError::Unsupported),
        };
        Ok(found)
    }

    /// The permission that the token must grant.
    pub(super) fn permission(self) -> Permission {
        match self {
            Self::PutBlob
            | Self::PutBlock
            | Self::PutBlockList
            | Self::SetMetadata
            | Self::SetProperties
            | Self::SetTier
            | Self::AbortCopy
            | Self::LeaseBlob => Permission::Write,
            Self::GetBlob | Self::GetProperties | Self::GetBlockList => Permission::Read,
            Self::DeleteBlob => Permission::Delete,
            Self::CreateContainer => Permission::CreateContainer,
            Self::GetContainer | Self::GetAccessPolicies | Self::GetAccount | Self::GetService => {
                Permission::ReadContainer
            }
            Self::Batch => Permission::Batch,
            Self::SetContainerMetadata | Self::LeaseContainer => Permission::WriteContainer,
            Self::DeleteContainer => Permission::DeleteContainer,
            Self::ListBlobs | Self::ListContainers => Permission::List,
        }
    }

    /// Returns whether the path must name a blob.
    pub(super) fn is_for_blob(self) -> bool {
        match self {
            Self::PutBlob
            | Self::PutBlock
            | Self::PutBlockList
            | Self::SetMetadata
            | Self::SetProperties
            | Self::LeaseBlob
            | Self::GetBlob
            | Self::GetProperties
            | Self::GetBlockList
            | Self::SetTier
            | Self::AbortCopy
            | Self::DeleteBlob => true,
            Self::CreateContainer
            | Self::GetContainer
            | Self::SetContainerMetadata
            | Self::LeaseContainer
            | Self::DeleteContainer
            | Self::ListBlobs
            | Self::ListContainers
            | Self::GetAccessPolicies
            | Self::GetAccount
            | Self::GetService
            | Self::Batch => false,
        }
    }

    /// The name of the operation in metrics.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::PutBlob => "put_blob",
            Self::PutBlock => "put_block",
            Self::PutBlockList => "put_block_list",
            Self::SetMetadata => "set_blob_metadata",
            Self::SetProperties => "set_blob_properties",
            Self::LeaseBlob => "lease_blob",
            Self::GetBlob => "get_blob",
            Self::GetProperties => "get_blob_properties",
            Self::GetBlockList => "get_block_list",
            Self::DeleteBlob => "delete_blob",
            Self::CreateContainer => "create_container",
            Self::GetContainer => "get_container_properties",
            Self::SetContainerMetadata => "set_container_metadata",
            Self::LeaseContainer => "lease_container",
            Self::DeleteContainer => "delete_container",
            Self::ListBlobs => "list_blobs",
            Self::ListContainers => "list_containers",
            Self::SetTier => "set_blob_tier",
            Self::AbortCopy => "abort_copy_blob",
            Self::GetAccessPolicies => "get_container_acl",
            Self::GetAccount => "get_account_information",
            Self::GetService => "get_service_properties",
            Self::Batch => "blob_batch",
        }
    }
}
