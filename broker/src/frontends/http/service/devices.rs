//! `/devices` and `/devices/{id}`: creates, reads, updates, lists and deletes devices (service-protocols.md 2.3, 2.4).
//!
//! Each request checks the id and the body, and then calls the registry. PUT creates a device, or updates it with
//! `If-Match`. The registry checks for conflicts and stale ETags atomically with the change.

use ironhub_api::requests::registry::{DeleteDevice, GetDevice, ListDevices, PutDevice};
use ironhub_client::percent;
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::limits::DEVICE_LIST_MAX;
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode};
use ironhub_wire::query_string;

use super::device_json::{self, identity_reply, redact, write};
use super::request::{if_match, no_content, parameter, typed_reply};
use crate::frontends::http::audit;
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Device, Json, KeysOf, List, Operation, Path, Policy, READ, Subject, WRITE,
};

const WRITER: Access = Policy(WRITE, Device(""));

/// The operations on devices.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["devices"], "list_devices", Policy(READ, Path("devices")), |call| {
        Box::pin(list(call))
    })
    .role(Role::Viewer)
    .returns(KeysOf::Device)
    .doc("List devices, sorted by id", &[(200, List("Device"))])
    .query(&[("top", "Top"), ("after", "Id"), ("prefix", "Id")]),
    Operation::new("GET", &["devices/{}"], "get_device", Policy(READ, Device("")), |call| {
        Box::pin(get(call))
    })
    .role(Role::Viewer)
    .returns(KeysOf::Device)
    .doc("Get a device", &[(200, Json("Device"))]),
    Operation::new("PUT", &["devices/{}"], "put_device", WRITER, |call| Box::pin(put(call)))
        .role(Role::Owner)
        .returns(KeysOf::Device)
        .doc("Create a device, or update it with If-Match", &[(200, Json("Device"))])
        .body(Json("Device"))
        .conditional()
        .errors(&[409])
        .changes(Subject::Device, "Saved the device {}"),
    Operation::new("DELETE", &["devices/{}"], "delete_device", WRITER, |call| {
        Box::pin(delete(call))
    })
    .role(Role::Owner)
    .doc("Delete a device with its modules and messages", DONE)
    .conditional()
    .changes(Subject::Device, "Deleted the device {}"),
    Operation::new("POST", &["devices/{}/disable"], "disable_device", WRITER, |call| {
        Box::pin(set_status(call, DeviceStatus::Disabled))
    })
    .role(Role::Operator)
    .doc("Disable a device, and change nothing else", DONE)
    .query(&[("reason", "Text")])
    .conditional()
    .changes(Subject::Device, "Disabled the device {}"),
    Operation::new("POST", &["devices/{}/enable"], "enable_device", WRITER, |call| {
        Box::pin(set_status(call, DeviceStatus::Enabled))
    })
    .role(Role::Operator)
    .doc("Enable a device, and change nothing else", DONE)
    .conditional()
    .changes(Subject::Device, "Enabled the device {}"),
];

/// `GET /devices?top=N&after=ID`: returns up to N devices; the default and maximum is 1000. Azure IoT Hub does not have
/// `after`, which continues the list behind an id, and `prefix`, which selects the ids that start with it.
async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let query = call.head.uri.query().unwrap_or_default();
    let top = top(query)?;
    let after =
        query_string::find(query, "after").map(|id| percent::decode(id).unwrap_or_default());
    let after = after.as_deref().map(device_id).transpose()?;
    let prefix = parameter(call.head, "prefix").as_deref().map(device_id).transpose()?;
    let mut devices = Vec::new();
    if let Some(prefix) = prefix.clone().filter(|_| after < prefix) {
        match call.context.router.call(GetDevice { device: prefix }).await {
            Err(HubError::DeviceNotFound(_)) => {}
            device => devices.push(device?),
        }
    }
    let after = after.max(prefix.clone());
    devices.extend(call.context.router.call(ListDevices { top, after }).await?);
    let prefix = prefix.as_ref().map_or("", DeviceId::as_str);
    devices.retain(|device| device.identity.id.as_str().starts_with(prefix));
    devices.truncate(top);
    typed_reply(&Vec::from_iter(devices.iter().map(|device| redact(write(device), call.head))))
}

/// `GET /devices/{id}`.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let device = device_id(call.id())?;
    identity_reply(write(&call.context.router.call(GetDevice { device }).await?), call.head, None)
}

/// `PUT /devices/{id}`.
async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let id = device_id(call.id())?;
    let condition = if_match(&call.head.headers)?;
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let request = device_json::read(id, &text)?;
    let Some(condition) = condition else {
        let device = router.call(PutDevice { mode: PutMode::Create, request }).await?;
        return Ok(audit::describe(
            "Created the device {}",
            identity_reply(write(&device), call.head, None)?,
        ));
    };
    let sent = (!call.sender.may_read()).then(|| request.authentication.clone());
    // Only for the list of changes. The update has its own error if the device is missing.
    let before = router.call(GetDevice { device: request.id.clone() }).await;
    let before = match before {
        Err(error) if error.class().is_temporary() => return Err(error.into()),
        other => other.map(|view| view.identity),
    };
    let device = router.call(PutDevice { mode: PutMode::Update(condition), request }).await?;
    let before = before.as_ref().unwrap_or(&device.identity);
    let has_new_credentials = before.authentication != device.identity.authentication;
    let new_status = Some(device.identity.status).filter(|status| *status != before.status);
    let sentence = match (new_status, has_new_credentials) {
        (None, false) => "Changed the device {}",
        (None, true) => "Changed the credentials of the device {}",
        (Some(DeviceStatus::Disabled), false) => "Disabled the device {}",
        (Some(DeviceStatus::Disabled), true) => "Disabled the device {} with new credentials",
        (Some(DeviceStatus::Enabled), false) => "Enabled the device {}",
        (Some(DeviceStatus::Enabled), true) => "Enabled the device {} with new credentials",
    };
    Ok(audit::describe(sentence, identity_reply(write(&device), call.head, sent.as_ref())?))
}

/// `POST /devices/{id}/disable` and `/enable`. Unlike PUT, they cannot give a device a key that the caller knows.
async fn set_status(call: Call<'_>, status: DeviceStatus) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let identity = router.call(GetDevice { device: device_id(call.id())? }).await?.identity;
    if_match(&call.head.headers)?.unwrap_or(IfMatch::Any).check_tag(&identity.etag)?;
    let mode = PutMode::Update(IfMatch::Tags(vec![identity.etag.clone()]));
    let status_reason = parameter(call.head, "reason");
    let request = DeviceRequest { status, status_reason, ..DeviceRequest::from_device(identity) };
    router.call(PutDevice { mode, request }).await?;
    Ok(no_content())
}

/// `DELETE /devices/{id}`.
async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let device = device_id(call.id())?;
    let condition = if_match(&call.head.headers)?;
    call.context.router.call(DeleteDevice { device, if_match: condition }).await?;
    Ok(no_content())
}

fn device_id(text: &str) -> Result<DeviceId, HubError> {
    Ok(DeviceId::new(text)?)
}

/// Reads the query parameter `top`. Larger values are reduced to the maximum.
pub(crate) fn top(query: &str) -> Result<usize, HubError> {
    let Some(value) = query_string::find(query, "top") else { return Ok(DEVICE_LIST_MAX) };
    match value.parse::<u64>() {
        Ok(top) if top > 0 => {
            Ok(usize::try_from(top).map_or(DEVICE_LIST_MAX, |top| top.min(DEVICE_LIST_MAX)))
        }
        Ok(_) | Err(_) => {
            Err(HubError::InvalidArgument("top must be an integer from 1 to 1000".into()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_must_be_a_number_and_has_a_maximum() {
        for (query, expected) in [
            ("", Some(1000)),
            ("api-version=2021-04-12", Some(1000)),
            ("top=7", Some(7)),
            ("api-version=x&TOP=7", Some(7)),
            ("top=1001", Some(1000)),
            ("top=18446744073709551615", Some(1000)),
            ("top=0", None),
            ("top=-1", None),
            ("top=", None),
            ("top=ten", None),
            ("top=99999999999999999999999", None),
        ] {
            assert_eq!(top(query).ok(), expected, "{query}");
        }
    }
}
