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
        self.describe().1
    }

    /// Returns whether the path must name a blob. Only operations for blobs need these permissions.
    pub(super) fn is_for_blob(self) -> bool {
        matches!(self.permission(), Permission::Read | Permission::Write | Permission::Delete)
    }

    /// The name of the operation in metrics.
    pub(super) fn label(self) -> &'static str {
        self.describe().0
    }

    fn describe(self) -> (&'static str, Permission) {
        match self {
            Self::PutBlob => ("put_blob", Permission::Write),
            Self::PutBlock => ("put_block", Permission::Write),
            Self::PutBlockList => ("put_block_list", Permission::Write),
            Self::SetMetadata => ("set_blob_metadata", Permission::Write),
            Self::SetProperties => ("set_blob_properties", Permission::Write),
            Self::LeaseBlob => ("lease_blob", Permission::Write),
            Self::GetBlob => ("get_blob", Permission::Read),
            Self::GetProperties => ("get_blob_properties", Permission::Read),
            Self::GetBlockList => ("get_block_list", Permission::Read),
            Self::DeleteBlob => ("delete_blob", Permission::Delete),
            Self::CreateContainer => ("create_container", Permission::CreateContainer),
            Self::GetContainer => ("get_container_properties", Permission::ReadContainer),
            Self::SetContainerMetadata => ("set_container_metadata", Permission::WriteContainer),
            Self::LeaseContainer => ("lease_container", Permission::WriteContainer),
            Self::DeleteContainer => ("delete_container", Permission::DeleteContainer),
            Self::ListBlobs => ("list_blobs", Permission::List),
            Self::ListContainers => ("list_containers", Permission::List),
            Self::SetTier => ("set_blob_tier", Permission::Write),
            Self::AbortCopy => ("abort_copy_blob", Permission::Write),
            Self::GetAccessPolicies => ("get_container_acl", Permission::ReadContainer),
            Self::GetAccount => ("get_account_information", Permission::ReadContainer),
            Self::GetService => ("get_service_properties", Permission::ReadContainer),
            Self::Batch => ("blob_batch", Permission::Batch),
        }
    }
}
