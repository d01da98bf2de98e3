//! The operations of the REST API. Each module with functions for requests has a table of its operations, which contains
//! everything that routing, metrics, the audit log and the OpenAPI document need. `route.rs` collects the tables.

use std::pin::Pin;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::request::Parts;
use hyper::body::Body;
use ironhub_domain::console::Role;

use ironhub_domain::HubError;
use ironhub_domain::auth::Permissions;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};

use super::HttpContext;
use super::access::Sender;
use super::body::BodyError;
use super::errors::{HttpError, Reply};

pub(super) use super::access::Access;
pub(super) use super::access::Access::{Policy, PolicyOrDevice};
pub(super) use super::access::Resource::{self, Device, Path};
pub(super) use Content::{Any, Json, List, Nothing};

pub type RequestBody<'a> = Pin<&'a mut (dyn Body<Data = Bytes, Error = BodyError> + Send + 'a)>;

/// The operation of a request and its ids.
#[derive(Clone)]
pub struct Matched {
    pub operation: &'static Operation,
    /// The pattern of the path.
    pub pattern: &'static str,
    /// The decoded ids, in the order of the path.
    pub ids: Vec<String>,
}

impl Matched {
    /// The first id. Each path has the ids that its operation needs. A missing one would be an empty string, which is
    /// not a valid id.
    pub fn id(&self) -> &str {
        self.ids.first().map_or("", String::as_str)
    }

    /// Returns the module in the path, or else the device.
    pub fn identity(&self) -> Result<IdentityId, HubError> {
        let device = DeviceId::new(self.id())?;
        let is_module = self.pattern.split('/').nth(2) == Some("modules");
        let module = self.ids.get(1).filter(|_| is_module);
        Ok(IdentityId { device, module: module.map(|id| ModuleId::new(id)).transpose()? })
    }
}

/// An authorized request to an operation.
pub(super) struct Call<'a> {
    pub(super) matched: &'a Matched,
    pub(super) sender: Sender,
    pub(super) head: &'a Parts,
    pub(super) body: RequestBody<'a>,
    pub(super) context: &'a HttpContext,
}

impl<'a> Call<'a> {
    /// The first id.
    pub(super) fn id(&self) -> &'a str {
        self.matched.id()
    }

    /// The last id. Paths of the management API contain more ids before it.
    pub(super) fn name(&self) -> &'a str {
        self.matched.ids.last().map_or("", String::as_str)
    }

    /// The device or module in the path.
    pub(super) fn identity(&self) -> Result<IdentityId, HubError> {
        self.matched.identity()
    }
}

/// Executes an operation.
pub(super) type Handler = for<'a> fn(Call<'a>) -> BoxFuture<'a, Result<Reply, HttpError>>;

/// The subject of a request, for the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Hub,
    Device,
    /// Also a call of a method.
    Twin,
    Backup,
    /// The request changes nothing, but returns the keys of policies or enrollments.
    Keys,
}

/// Content of a request or response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Nothing,
    /// JSON with this schema.
    Json(&'static str),
    /// A JSON array with elements of this schema.
    List(&'static str),
    /// Arbitrary bytes.
    Any,
}

/// An operation of the REST API.
pub struct Operation {
    /// The name, for metrics, the audit log and the OpenAPI document.
    pub name: &'static str,
    pub method: &'static str,
    /// `{}` is an id.
    pub(super) paths: &'static [&'static str],
    /// The credentials that a request needs.
    pub(super) access: Access,
    pub(super) handler: Handler,
    /// `None` if the operation only returns data or sends messages.
    pub(super) changes: Option<Subject>,
    /// Describes a request in the list of changes. `{}` stands for its ids. Empty if only the log of the node gets it.
    pub(super) sentence: &'static str,
    /// Whether it needs the files or the memory of the system partition's leader. Such an operation has no body.
    pub(super) at_leader: bool,
    /// Whether the operation ends if its client disconnects.
    pub(super) ends_with_client: bool,
    /// Whether it belongs to provisioning, whose errors have another body.
    pub(super) of_provisioning: bool,
    /// The lowest role of a console session that may use it. Without one, the console cannot use it. Exports and the
    /// content of backups must have none: they would bring keys to a browser.
    pub(super) role: Option<Role>,
    /// The keys in its responses. An operation with a role must name them, and its handler must obey `roles::hides_keys`.
    pub(super) keys: Option<KeysOf>,
    pub(super) summary: &'static str,
    pub(super) body: Option<Content>,
    /// Names and schemas of the query parameters.
    pub(super) query: &'static [(&'static str, &'static str)],
    pub(super) if_match: bool,
    /// Status codes of successful responses.
    pub(super) replies: &'static [(u16, Content)],
    /// Status codes of errors, in addition to those of all operations.
    pub(super) errors: &'static [u16],
}

pub(super) const READ: Permissions = Permissions::REGISTRY_READ;
pub(super) const WRITE: Permissions = Permissions::REGISTRY_WRITE;
pub(super) const READ_WRITE: Permissions = Permissions::from_bits(READ.bits() | WRITE.bits());
pub(super) const SERVICE: Permissions = Permissions::SERVICE_CONNECT;
pub(super) const OWNER: Permissions = Permissions::ALL;

/// A response without a body.
pub(super) const DONE: &[(u16, Content)] = &[(204, Nothing)];
/// A response with any JSON object.
pub(super) const OBJECT: &[(u16, Content)] = &[(200, Json("Object"))];
/// A response with any JSON object, whose status is 201 if it is new.
pub(super) const NEW_OR_UPDATED: &[(u16, Content)] =
    &[(200, Json("Object")), (201, Json("Object"))];

/// The owner of the keys in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeysOf {
    /// Keys of policies or enrollment groups. A browser never gets them.
    Hub,
    /// The role owner gets them with the query `keys=true`.
    Device,
}

/// Creates the entries of the tables.
impl Operation {
    pub(super) const fn new(
        method: &'static str,
        paths: &'static [&'static str],
        name: &'static str,
        access: Access,
        handler: Handler,
    ) -> Self {
        Self {
            name,
            method,
            paths,
            access,
            handler,
            changes: None,
            sentence: "",
            at_leader: false,
            ends_with_client: false,
            of_provisioning: false,
            role: None,
            keys: None,
            summary: "",
            body: None,
            query: &[],
            if_match: false,
            replies: &[],
            errors: &[],
        }
    }

    /// Sets the summary and the successful responses.
    pub(super) const fn doc(
        self,
        summary: &'static str,
        replies: &'static [(u16, Content)],
    ) -> Self {
        Self { summary, replies, ..self }
    }

    pub(super) const fn body(self, body: Content) -> Self {
        Self { body: Some(body), ..self }
    }

    pub(super) const fn query(self, query: &'static [(&'static str, &'static str)]) -> Self {
        Self { query, ..self }
    }

    /// Accepts the header `If-Match`.
    pub(super) const fn conditional(self) -> Self {
        Self { if_match: true, ..self }
    }

    pub(super) const fn errors(self, errors: &'static [u16]) -> Self {
        Self { errors, ..self }
    }

    pub(super) const fn changes(self, subject: Subject, sentence: &'static str) -> Self {
        Self { changes: Some(subject), sentence, ..self }
    }

    pub(super) const fn role(self, role: Role) -> Self {
        Self { role: Some(role), ..self }
    }

    pub(super) const fn returns(self, keys: KeysOf) -> Self {
        Self { keys: Some(keys), ..self }
    }

    pub(super) const fn reads_keys(self) -> Self {
        self.changes(Subject::Keys, "")
    }

    pub(super) const fn of_provisioning(self) -> Self {
        Self { of_provisioning: true, ..self }
    }

    pub(super) const fn at_leader(self) -> Self {
        Self { at_leader: true, ..self }
    }

    pub(super) const fn ends_with_client(self) -> Self {
        Self { ends_with_client: true, ..self }
    }
}
