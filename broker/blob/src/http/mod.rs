//! The HTTP API of the hub's own blobs: the subset of Azure Blob Storage's protocol that uploads, checkpoint stores and
//! exports need (service-protocols.md 6.4, device-protocols.md 5.2).
//!
//! All paths begin with `/ironhub-storage/` or `/ironhub-uploads/` on the hub's host. Each request has a signature, an
//! operation (`operation.rs`), and a path that names a blob or a container (`target.rs`). Requests for features such as
//! snapshots and tags are refused (`unsupported.rs`). Read next: `upload.rs`, `download.rs`,
//! `containers.rs`, `reply.rs`.

mod account;
pub(crate) mod batch;
mod containers;
mod copy;
mod download;
mod headers;
mod lease;
mod listing;
mod operation;
mod properties;
mod range;
mod receive;
mod reply;
mod target;
#[cfg(test)]
mod tests;
mod tier;
mod unsupported;
pub(crate) mod upload;
mod verify;

use std::collections::BTreeMap;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Body;
use hyper::header::EXPECT;
use hyper::{Request, Response};
use ironhub_domain::blob::{Blob, Stamp};
use ironhub_domain::device::GroupTag;
use ironhub_domain::time::UnixMs;
use ironhub_net::metrics::http::count_response;
use ironhub_net::{Abort, Identity, Login};
use tokio::time::Instant;

use super::bearer::Bearer;
use super::containers::Container;
use super::error::BlobError;
use super::name::BlobName;
use super::query::Query;
use super::sas::Grant;
use super::service::BlobService;
use super::transfer_slots::TransferSlot;
use operation::Operation;
use target::Target;

pub use target::handles;

/// The body of a response, which may stream from disk.
pub type ReplyBody = UnsyncBoxBody<Bytes, io::Error>;
/// A complete response.
pub type Reply = Response<ReplyBody>;

/// Longest block list, in bytes, that is received in memory: about 700 blocks, which is enough for gigabytes with usual
/// block sizes. Longer lists are first written to disk.
pub const SHORT_LIST_BYTES: u64 = 64 * 1024;

/// An authorized request.
struct Call {
    service: Arc<BlobService>,
    head: Parts,
    query: Query,
    grant: Grant,
    now: UnixMs,
    started: Instant,
}

/// An authorized request for a blob in an existing container.
struct BlobCall {
    call: Call,
    container: Container,
    name: BlobName,
    /// The device whose upload URL the request uses, if it uses one.
    device: Option<Arc<str>>,
}

impl BlobCall {
    /// Takes a slot for the download of this blob, or returns `Busy`.
    fn download_slot(&self, blob: &Blob) -> Result<TransferSlot, BlobError> {
        match &self.device {
            Some(_) => self.take_slot(blob.is_small()),
            None => self.service.slots.take_download(blob.is_small()),
        }
    }

    /// Takes a slot for any other transfer, or returns `Busy`.
    fn take_slot(&self, is_small: bool) -> Result<TransferSlot, BlobError> {
        let connection = self.head.extensions.get::<Abort>().cloned();
        match &self.device {
            Some(device) => self.service.slots.take_for(device, is_small, connection),
            None => self.service.slots.take(),
        }
    }
}

impl std::ops::Deref for BlobCall {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.call
    }
}

impl Call {
    /// The headers that are stored with an uploaded blob. See [`headers::properties`].
    fn blob_headers(
        &self,
        with_standard_headers: bool,
    ) -> Result<BTreeMap<String, String>, BlobError> {
        let mut headers = headers::properties(&self.head.headers, with_standard_headers)?;
        headers.extend(headers::metadata(&self.head)?);
        headers.extend(tier::from_headers(&self.head.headers)?);
        Ok(headers)
    }

    /// The time of a change by this request.
    fn stamp(&self) -> Stamp {
        self.service.containers.uploads().stamp(self.now())
    }

    /// The current time: the time of the request's arrival, plus the time since then. A long body takes hours.
    fn now(&self) -> UnixMs {
        let passed = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        UnixMs(self.now.0.saturating_add(passed))
    }
}

/// Answers a request that [`handles`] accepts. `now` is wall-clock time.
pub async fn handle<B>(request: Request<B>, service: &Arc<BlobService>, now: UnixMs) -> Reply
where
    B: Body<Data = Bytes>,
{
    let (head, body) = request.into_parts();
    let mut body = pin!(body);
    let query = Query::parse(head.uri.query().unwrap_or_default());
    let operation = Operation::parse(&head.method, &query);
    let label = operation.as_ref().map_or("blob_none", |operation| operation.label());
    let responder = reply::Responder::new(&head);
    // With `Expect: 100-continue` the client has not sent its body yet, so there is nothing to discard.
    let expects_continue = head.headers.contains_key(EXPECT);
    let connection = head.extensions.get::<Abort>().cloned();
    let mut revoked = false;
    // Created before the token is checked, so that a renewal of the key in between is noticed.
    let mut authorization = service.key.watch();
    let outcome = match admit(head, query, operation, service, now).await {
        Ok((operation, target, call, bearer)) => {
            authorization.bearer = bearer;
            tokio::select! {
                biased;
                outcome = run(operation, target, call, body.as_mut()) => outcome,
                error = authorization.wait_for_end() => {
                    revoked = true;
                    Err(error)
                }
            }
        }
        Err(error) => Err(error),
    };
    let is_broken = matches!(outcome, Err(BlobError::TooSlow | BlobError::Incomplete));
    if !expects_continue && !is_broken && !revoked {
        receive::discard(body).await;
    }
    let reply = match outcome {
        Ok(reply) => responder
            .answer(reply)
            .map(|body| authorization.guard_body(body, connection).boxed_unsync()),
        Err(error) => responder.refuse(&error, now),
    };
    count_response(label, reply.status().as_u16());
    reply
}

/// Checks the token for this target and operation, before any part of the body is read.
async fn admit(
    head: Parts,
    query: Query,
    operation: Result<Operation, BlobError>,
    service: &Arc<BlobService>,
    now: UnixMs,
) -> Result<(Operation, Target, Call, Option<Bearer>), BlobError> {
    let operation = operation?;
    unsupported::check_headers(operation, &head.headers)?;
    let target = match Target::parse(head.uri.path(), operation.is_for_blob()) {
        Err(_) if operation == Operation::GetAccount => Target::parse(head.uri.path(), true),
        target => target,
    }?;
    let resource = target.resource();
    let needed = operation.permission();
    let (grant, key) =
        service.key.check(now, |key| key.check_request(&head, &query, resource, needed, now))?;
    let bearer = match &target {
        Target::Blob(_, name) => service.bearer(&key, name, &query).await?,
        Target::Account | Target::Container(_) => None,
    };
    if let Some(login) = head.extensions.get::<Login>() {
        // The token of an upload does not name the group of its device, so all uploads count as one group.
        let identity = target.identity();
        let group = GroupTag::of("$uploads").filter(|_| matches!(identity, Identity::Device(_)));
        login.complete_in(identity, group).map_err(|_| BlobError::Busy)?;
    }
    let call = Call { service: service.clone(), head, query, grant, now, started: Instant::now() };
    Ok((operation, target, call, bearer))
}

/// Runs the operations that do not depend on their target, and dispatches all others.
async fn run<B: Body<Data = Bytes>>(
    operation: Operation,
    target: Target,
    call: Call,
    body: Pin<&mut B>,
) -> Result<Reply, BlobError> {
    match operation {
        Operation::Batch => batch::run(&call, body).await,
        Operation::GetAccount => Ok(account::information()),
        Operation::GetService => Ok(account::service_properties()),
        _ => dispatch(operation, target, call, body).await,
    }
}

async fn dispatch<B>(
    operation: Operation,
    target: Target,
    call: Call,
    body: Pin<&mut B>,
) -> Result<Reply, BlobError>
where
    B: Body<Data = Bytes>,
{
    let containers = &call.service.containers;
    match target {
        Target::Account => match operation {
            Operation::ListContainers => containers::list(&call).await,
            _ => Err(BlobError::Unsupported),
        },
        Target::Container(name) => match operation {
            Operation::CreateContainer => containers::create(&call, &name).await,
            Operation::GetContainer => containers::properties(&call, &name).await,
            Operation::GetAccessPolicies => account::access_policies(&call, &name).await,
            Operation::SetContainerMetadata => containers::set_metadata(&call, &name).await,
            Operation::LeaseContainer => lease::lease_container(&call, &name).await,
            Operation::DeleteContainer => containers::delete(&call, &name).await,
            Operation::ListBlobs => containers::list_blobs(&call, &name).await,
            _ => Err(BlobError::Unsupported),
        },
        Target::Blob(container, name) => {
            let found = containers.get(&container).await?;
            let is_upload = call.grant.one_blob && container == *containers.uploads_name();
            let device = is_upload.then(|| name.device().into());
            let call = BlobCall { call, container: found, name, device };
            dispatch_blob(operation, &call, body).await
        }
    }
}

async fn dispatch_blob<B>(
    operation: Operation,
    call: &BlobCall,
    body: Pin<&mut B>,
) -> Result<Reply, BlobError>
where
    B: Body<Data = Bytes>,
{
    match operation {
        Operation::PutBlob if call.head.headers.contains_key(copy::SOURCE) => {
            copy::copy(call).await
        }
        Operation::PutBlob => upload::put_blob(call, body).await,
        Operation::PutBlock => upload::put_block(call, body).await,
        Operation::PutBlockList => upload::put_block_list(call, body).await,
        Operation::SetMetadata => properties::set_metadata(call).await,
        Operation::SetProperties => properties::set_properties(call).await,
        Operation::LeaseBlob => lease::lease_blob(call).await,
        Operation::GetBlob => download::get(call).await,
        Operation::GetProperties => download::properties(call).await,
        Operation::GetBlockList => download::block_list(call).await,
        Operation::DeleteBlob => upload::delete(call).await,
        Operation::SetTier => tier::set(call).await,
        Operation::AbortCopy => copy::abort(call).await,
        _ => Err(BlobError::Unsupported),
    }
}
