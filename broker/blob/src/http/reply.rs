//! Converts results and errors to the HTTP responses that storage clients expect.
//!
//! An error has its code in the header `x-ms-error-code` and, unless the request was HEAD, in an XML body:
//! `<Error><Code>BlobNotFound</Code><Message>…</Message></Error>`.

use bytes::Bytes;
use http::request::Parts;
use http_body_util::{BodyExt, Full};
use hyper::header::{CONTENT_RANGE, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Method, Response, StatusCode};
use ironhub_client::storage_key::VERSION;
use ironhub_domain::blob::lease::LeaseError;
use ironhub_domain::time::UnixMs;
use tracing::{debug, error};

use super::Reply;
use super::upload::set_header;
use crate::blocks::ListError;
use crate::checksum::Mismatch;
use crate::error::BlobError;
use crate::sas::SasError;
use crate::xml::escape;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-ms-request-id");
const CLIENT_REQUEST_ID: HeaderName = HeaderName::from_static("x-ms-client-request-id");
const MS_VERSION: HeaderName = HeaderName::from_static("x-ms-version");
const ERROR_CODE: HeaderName = HeaderName::from_static("x-ms-error-code");
/// Longest client request id that is returned, in bytes (Azure's limit).
const CLIENT_REQUEST_ID_BYTES_MAX: usize = 1024;

/// A response with a body in memory.
pub(super) fn with_body(status: StatusCode, body: impl Into<Bytes>) -> Reply {
    let body = Full::new(body.into()).map_err(|never| match never {}).boxed_unsync();
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    reply
}

/// A successful response with a body in XML.
pub(super) fn xml_reply(xml: String) -> Reply {
    let mut reply = with_body(StatusCode::OK, xml);
    set_header(reply.headers_mut(), CONTENT_TYPE, "application/xml");
    reply
}

/// A response without a body.
pub(super) fn empty(status: StatusCode) -> Reply {
    with_body(status, Bytes::new())
}

/// The HTTP status and the error code of an error.
pub(super) fn status_and_code(error: &BlobError) -> (StatusCode, &'static str) {
    match error {
        BlobError::Name(_) => (StatusCode::BAD_REQUEST, "InvalidUri"),
        BlobError::Sas(SasError::Signature | SasError::Expired) => {
            (StatusCode::FORBIDDEN, "AuthenticationFailed")
        }
        BlobError::Sas(SasError::Permission) => {
            (StatusCode::FORBIDDEN, "AuthorizationPermissionMismatch")
        }
        BlobError::HeaderMissing(_) => (StatusCode::BAD_REQUEST, "MissingRequiredHeader"),
        BlobError::HeaderValue(_) => (StatusCode::BAD_REQUEST, "InvalidHeaderValue"),
        BlobError::UnsupportedHeader { .. } => (StatusCode::BAD_REQUEST, "UnsupportedHeader"),
        BlobError::UnsupportedParameter { .. } => {
            (StatusCode::BAD_REQUEST, "UnsupportedQueryParameter")
        }
        BlobError::AccessTier => {
            (StatusCode::BAD_REQUEST, "BlobAccessTierNotSupportedForAccountType")
        }
        BlobError::CopyAcrossAccounts => {
            (StatusCode::BAD_REQUEST, "CopyAcrossAccountsNotSupported")
        }
        BlobError::NoPendingCopy => (StatusCode::CONFLICT, "NoPendingCopyOperation"),
        BlobError::SourceConditionNotMet { is_from_url } => {
            let code =
                if *is_from_url { "CannotVerifyCopySource" } else { "SourceConditionNotMet" };
            (StatusCode::PRECONDITION_FAILED, code)
        }
        BlobError::Batch => (StatusCode::BAD_REQUEST, "InvalidInput"),
        BlobError::MetadataName => (StatusCode::BAD_REQUEST, "InvalidMetadata"),
        BlobError::QueryValue(_) | BlobError::UnsupportedOperation(_) => {
            (StatusCode::BAD_REQUEST, "InvalidQueryParameterValue")
        }
        BlobError::Unsupported => (StatusCode::METHOD_NOT_ALLOWED, "UnsupportedHttpVerb"),
        BlobError::NotFound => (StatusCode::NOT_FOUND, "BlobNotFound"),
        BlobError::AlreadyExists => (StatusCode::CONFLICT, "BlobAlreadyExists"),
        BlobError::ContainerName(_) => (StatusCode::BAD_REQUEST, "InvalidResourceName"),
        BlobError::ContainerNotFound => (StatusCode::NOT_FOUND, "ContainerNotFound"),
        BlobError::ContainerExists => (StatusCode::CONFLICT, "ContainerAlreadyExists"),
        BlobError::ContainerOfHub => (StatusCode::FORBIDDEN, "AuthorizationFailure"),
        BlobError::TooManyContainers => (StatusCode::CONFLICT, "ContainerLimitExceeded"),
        BlobError::ContainerUrl(_) => (StatusCode::BAD_REQUEST, "InvalidUri"),
        BlobError::Line { .. } => (StatusCode::BAD_REQUEST, "InvalidInput"),
        BlobError::EmptyMetadataName => (StatusCode::BAD_REQUEST, "EmptyMetadataKey"),
        BlobError::ConditionNotMet => (StatusCode::PRECONDITION_FAILED, "ConditionNotMet"),
        BlobError::ContainerLease(LeaseError::NotLeased) => {
            (StatusCode::PRECONDITION_FAILED, "LeaseNotPresentWithContainerOperation")
        }
        BlobError::ContainerLease(LeaseError::IdMismatch) => {
            (StatusCode::PRECONDITION_FAILED, "LeaseIdMismatchWithContainerOperation")
        }
        BlobError::Lease(error) | BlobError::ContainerLease(error) => match error {
            LeaseError::Present => (StatusCode::CONFLICT, "LeaseAlreadyPresent"),
            LeaseError::Mismatch => (StatusCode::CONFLICT, "LeaseIdMismatchWithLeaseOperation"),
            LeaseError::Absent => (StatusCode::CONFLICT, "LeaseNotPresentWithLeaseOperation"),
            LeaseError::Broken => (StatusCode::CONFLICT, "LeaseIsBrokenAndCannotBeRenewed"),
            LeaseError::IdMissing => (StatusCode::PRECONDITION_FAILED, "LeaseIdMissing"),
            LeaseError::IdMismatch => {
                (StatusCode::PRECONDITION_FAILED, "LeaseIdMismatchWithBlobOperation")
            }
            LeaseError::NotLeased => {
                (StatusCode::PRECONDITION_FAILED, "LeaseNotPresentWithBlobOperation")
            }
            LeaseError::Lost => (StatusCode::PRECONDITION_FAILED, "LeaseLost"),
        },
        BlobError::NotModified => (StatusCode::NOT_MODIFIED, "ConditionNotMet"),
        BlobError::Range { .. } => (StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange"),
        BlobError::BlockList(ListError::Xml) => (StatusCode::BAD_REQUEST, "InvalidXmlDocument"),
        BlobError::BlockList(ListError::Id) | BlobError::UnknownBlock => {
            (StatusCode::BAD_REQUEST, "InvalidBlockList")
        }
        BlobError::BlockList(ListError::TooLong) => (StatusCode::BAD_REQUEST, "BlockListTooLong"),
        BlobError::BlockId => (StatusCode::BAD_REQUEST, "InvalidBlobOrBlock"),
        BlobError::TooManyBlocks => (StatusCode::CONFLICT, "BlockCountExceedsLimit"),
        BlobError::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "RequestBodyTooLarge"),
        BlobError::Incomplete => (StatusCode::BAD_REQUEST, "InvalidInput"),
        BlobError::TooSlow => (StatusCode::REQUEST_TIMEOUT, "OperationTimedOut"),
        BlobError::Checksum(Mismatch::Md5) => (StatusCode::BAD_REQUEST, "Md5Mismatch"),
        BlobError::Checksum(Mismatch::Crc64) => (StatusCode::BAD_REQUEST, "Crc64Mismatch"),
        BlobError::Checksum(Mismatch::Structure) => (StatusCode::BAD_REQUEST, "InvalidInput"),
        BlobError::Full => (StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage"),
        // Storage clients do not retry after this status.
        BlobError::Quota { .. } => (StatusCode::FORBIDDEN, "UploadQuotaExceeded"),
        BlobError::Busy | BlobError::Unavailable(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, "ServerBusy")
        }
        BlobError::Io(_) | BlobError::Remote(_) | BlobError::Lost => {
            (StatusCode::INTERNAL_SERVER_ERROR, "InternalError")
        }
    }
}

/// The parts of a request that its response depends on.
pub(super) struct Responder {
    is_head: bool,
    version: HeaderValue,
    client_request_id: Option<HeaderValue>,
}

impl Responder {
    pub fn new(head: &Parts) -> Self {
        let version =
            head.headers.get(&MS_VERSION).filter(|version| version.len() <= VERSION.len());
        let id = head.headers.get(&CLIENT_REQUEST_ID);
        Self {
            is_head: head.method == Method::HEAD,
            version: version.cloned().unwrap_or(HeaderValue::from_static(VERSION)),
            client_request_id: id.filter(|id| id.len() <= CLIENT_REQUEST_ID_BYTES_MAX).cloned(),
        }
    }

    /// Adds the headers that every response has.
    pub fn answer(self, reply: Reply) -> Reply {
        self.add_ids(reply, &request_id())
    }

    /// The response to a failed request. Its request id is also logged, so that a client's report can be matched with
    /// the log.
    pub fn refuse(self, error: &BlobError, now: UnixMs) -> Reply {
        let id = request_id();
        match error {
            BlobError::Io(_) | BlobError::Remote(_) => {
                error!(request = id, %error, "blob request failed")
            }
            _ => debug!(request = id, %error, "blob request refused"),
        }
        let (status, code) = status_and_code(error);
        // Only the log may contain the hub's file paths.
        let text = match error {
            BlobError::Io(_) | BlobError::Remote(_) => "the storage failed".to_owned(),
            _ => escape(&error.to_string()),
        };
        // As in Azure, an error for HEAD has no `Content-Type`: the .NET client would parse the missing content as XML.
        let mut reply = if self.is_head || status == StatusCode::NOT_MODIFIED {
            empty(status)
        } else {
            let xml = format!(
                "<?xml version=\"1.0\" encoding=\"utf-8\"?><Error><Code>{code}</Code><Message>{text}\n\
                 RequestId:{id}\nTime:{}</Message></Error>",
                now.iso8601()
            );
            xml_reply(xml)
        };
        *reply.status_mut() = status;
        let headers = reply.headers_mut();
        headers.insert(ERROR_CODE, HeaderValue::from_static(code));
        if let BlobError::Range { size } = error {
            set_header(headers, CONTENT_RANGE, &format!("bytes */{size}"));
        }
        if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        self.add_ids(reply, &id)
    }

    fn add_ids(self, mut reply: Reply, id: &str) -> Reply {
        let headers = reply.headers_mut();
        set_header(headers, REQUEST_ID, id);
        headers.insert(MS_VERSION, self.version);
        if let Some(id) = self.client_request_id {
            headers.insert(CLIENT_REQUEST_ID, id);
        }
        reply
    }
}

/// A random id in the form of a UUID, as clients log it.
pub(super) fn request_id() -> String {
    uuid::Uuid::from_bytes(rand::random()).to_string()
}
