//! The requests of services: enrollments, bulk operations, queries and registration states.

use serde_json::Value;

use super::enrollment_json::{read_id, read_root};
use super::json_text::{parse_object, split_object};
use super::view::{BulkError, BulkResult, IssuedStatus, IssuedView, RecordId, RegistrationView};
use super::{
    CertificateParser, CertificateStatus, ENROLLMENT_BYTES_MAX, Enrollment, EnrollmentId,
    EnrollmentKind, Hubs, Registration,
};
use crate::error::{HubError, check_size, invalid, refuse, truncate};
use crate::json::{Fields, ValueFields};
use crate::limits::{BULK_ITEMS_MAX, DEVICE_ID_CHARS_MAX};
use crate::registry::{IfMatch, PutMode};
use crate::time::UnixMs;

/// The maximum size of a bulk request.
pub const BULK_BYTES_MAX: usize = 1024 * 1024;

/// Reads the body of `PUT /enrollments/{id}` or `PUT /enrollmentGroups/{id}`.
pub fn read_enrollment(
    kind: EnrollmentKind,
    id: &str,
    body: &[u8],
    parse_certificate: CertificateParser,
) -> Result<Enrollment, HubError> {
    let json = parse_object(body, ENROLLMENT_BYTES_MAX)?.into();
    Enrollment::from_json(kind, Some(id), &json, parse_certificate)
}

/// The change of one item of a bulk request.
#[derive(Clone, Debug, PartialEq)]
pub enum EnrollmentChange {
    Put(Box<Enrollment>, PutMode),
    Delete(EnrollmentId),
}

/// An item of a bulk request: its id as the client wrote it, and its change or the reason why it is invalid.
pub type BulkItem = (String, Result<EnrollmentChange, HubError>);

#[derive(Clone, Copy)]
enum BulkMode {
    Create,
    Update,
    UpdateIfMatch,
    CreateOrUpdate,
    Delete,
}

/// Reads a bulk request. Azure accepts only 10 items, and does not have `createOrUpdate`.
pub fn read_bulk(
    kind: EnrollmentKind,
    body: &[u8],
    parse_certificate: CertificateParser,
) -> Result<Vec<BulkItem>, HubError> {
    let json = parse_object(body, BULK_BYTES_MAX)?;
    let root = ValueFields::new(&json);
    let mode = root.one_of(
        "mode",
        &[
            ("create", BulkMode::Create),
            ("update", BulkMode::Update),
            ("updateIfMatchETag", BulkMode::UpdateIfMatch),
            ("createOrUpdate", BulkMode::CreateOrUpdate),
            ("delete", BulkMode::Delete),
        ],
    )?;
    let mode = mode.ok_or_else(|| invalid("mode is required"))?;
    let is_group = kind == EnrollmentKind::Group;
    let member = if is_group { "enrollmentGroups" } else { "enrollments" };
    let items = root.list(member)?;
    if !(1..=BULK_ITEMS_MAX).contains(&items.len()) {
        return root.refuse(member, &format!("must be an array of 1 to {BULK_ITEMS_MAX} items"));
    }
    let items = items.iter().map(|item| {
        let id = read_root(item).and_then(|item| item.text(kind.id_member()));
        let id = truncate(&id.ok().flatten().unwrap_or_default(), DEVICE_ID_CHARS_MAX);
        (id, read_item(kind, mode, item, parse_certificate))
    });
    Ok(items.collect())
}

fn read_item(
    kind: EnrollmentKind,
    mode: BulkMode,
    item: &Value,
    parse_certificate: CertificateParser,
) -> Result<EnrollmentChange, HubError> {
    check_size(item.to_string().len(), ENROLLMENT_BYTES_MAX)?;
    let root = read_root(item)?;
    let mode = match mode {
        BulkMode::Create => PutMode::Create,
        BulkMode::Update => PutMode::Update(IfMatch::Any),
        BulkMode::UpdateIfMatch => {
            PutMode::Update(IfMatch::parse(&root.require("etag", Fields::nonempty_text)?))
        }
        BulkMode::CreateOrUpdate => PutMode::CreateOrUpdate(IfMatch::Any),
        BulkMode::Delete => return read_id(kind, None, &root).map(EnrollmentChange::Delete),
    };
    let enrollment = Enrollment::from_json(kind, None, item, parse_certificate)?;
    Ok(EnrollmentChange::Put(Box::new(enrollment), mode))
}

/// The response to a bulk request, from the ids and errors of the items that failed.
pub fn bulk_result(kind: EnrollmentKind, errors: &[(String, HubError)]) -> BulkResult {
    let errors = errors.iter().map(|(id, error)| BulkError {
        id: RecordId::new(kind, id),
        error_code: error.code().number,
        error_status: error.client_message(),
    });
    BulkResult { is_successful: errors.len() == 0, errors: errors.collect() }
}

/// Checks that a query selects everything. Azure documents no other queries.
pub fn check_query(body: &[u8]) -> Result<(), HubError> {
    let query = split_object(body)?.nonempty_text("query")?;
    let query = query.as_deref().unwrap_or("*").to_ascii_lowercase();
    // `az iot dps` sends the text of a Python dictionary that contains the query.
    let inner = query.split_once("'query': '").and_then(|(_, rest)| rest.strip_suffix("'}"));
    match inner.unwrap_or(&query).split_whitespace().collect::<Vec<_>>()[..] {
        ["*"] | ["select", "*"] | ["select", "*", "from", _] => Ok(()),
        _ => refuse("the query must be SELECT *; conditions are not supported"),
    }
}

impl Registration {
    /// The state for services, with the group and the issued certificates, which Azure does not show.
    pub fn view(&self, hubs: Hubs<'_>, now: UnixMs) -> RegistrationView {
        let certificates = self.certificates.iter().map(|certificate| IssuedView {
            serial_number: certificate.serial.clone(),
            sha256_thumbprint: certificate.sha256.clone(),
            issued_date_time_utc: certificate.issued,
            not_after_utc: certificate.expires,
            status: match certificate.status {
                CertificateStatus::Active if certificate.expires < now => IssuedStatus::Expired,
                CertificateStatus::Active => IssuedStatus::Active,
                CertificateStatus::Replaced => IssuedStatus::Replaced,
                CertificateStatus::Revoked => IssuedStatus::Revoked,
            },
        });
        RegistrationView {
            payload: self.payload().and_then(|payload| serde_json::from_str(&payload.0).ok()),
            enrollment_group_id: self.enrollment.group().map(Into::into),
            issued_certificates: certificates.collect(),
            ..self.state(hubs)
        }
    }
}
