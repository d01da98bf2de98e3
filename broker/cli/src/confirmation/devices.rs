//! The effects of commands on identities, on their credentials and on their enrollments.

use ironhub_api::replies::identities::{Device, Identity};
use ironhub_client::provisioning::Collection;
use ironhub_client::{ClientError, RestClient, Target};
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::provisioning::view::{IssuedStatus, RegistrationView};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Effect, PAGES_MAX, count, count_rows, join};

pub(crate) async fn delete(rest: &RestClient, target: Target<'_>) -> Effect {
    let identity: Identity = rest.identity(target).await?;
    let children = describe_children_of(rest, target).await?.unwrap_or_default();
    if target.module.is_some() {
        return Ok(Some(format!(
            "This deletes the module {target} with its keys and its twin.{children}"
        )));
    }
    let modules = count(rest.modules(target.device).await?.len() as u64, "module");
    let queued = count(identity.cloud_to_device_message_count.into(), "queued message");
    Ok(Some(format!(
        "This deletes the device {target} with its keys, its twin, {modules} and {queued}.{children}"
    )))
}

pub(crate) async fn disable(rest: &RestClient, ids: &[String]) -> Effect {
    let mut devices = Vec::new();
    for id in ids {
        match rest.device(id).await {
            Err(error) if error.is_device_not_found() => {}
            device => devices.push(device?),
        }
    }
    devices.retain(|device| device.details.status == DeviceStatus::Enabled);
    let children = describe_children(rest, &devices).await?.unwrap_or_default();
    let number = count(devices.len() as u64, "device");
    Ok((!devices.is_empty()).then(|| {
        format!(
            "This disconnects {number} with all modules, until `ironhub device enable`.{children}"
        )
    }))
}

/// `change` completes the sentence "This ... of dev1".
pub(crate) async fn change_credentials(
    rest: &RestClient,
    target: Target<'_>,
    change: &str,
) -> Effect {
    let _exists: Identity = rest.identity(target).await?;
    let children = describe_children_of(rest, target).await?;
    Ok(Some(format!(
        "This {change} of {target}. If it uses an old credential, it is cut off until it has the new one.{}",
        children.unwrap_or_default()
    )))
}

pub(crate) async fn end_gateway(rest: &RestClient, id: &str) -> Effect {
    let children = describe_children(rest, &[rest.device(id).await?]).await?;
    Ok(children.map(|children| format!("{id} is then no gateway.{children}")))
}

/// For a device that gets other parent `scopes`.
pub(crate) async fn leave_parent(rest: &RestClient, id: &str, scopes: &[String]) -> Effect {
    let device = rest.device(id).await?;
    if device.details.parent_scopes.is_empty() || device.details.parent_scopes == scopes {
        return Ok(None);
    }
    let children = describe_children(rest, &[device]).await?.unwrap_or_default();
    Ok(Some(format!("{id} can then no longer connect through its present gateway.{children}")))
}

/// The devices behind a gateway depend on it and on its module `$edgeHub`.
async fn describe_children_of(rest: &RestClient, target: Target<'_>) -> Effect {
    match target.module {
        None | Some("$edgeHub") => {
            describe_children(rest, &[rest.device(target.device).await?]).await
        }
        Some(_) => Ok(None),
    }
}

/// Counts all levels below these devices. The sentence starts with a space.
async fn describe_children(rest: &RestClient, devices: &[Device]) -> Effect {
    /// Each gateway needs two queries.
    const GATEWAYS_MAX: usize = 100;
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Gateway {
        device_scope: String,
    }
    let gateways = devices.iter().filter(|device| device.details.capabilities.iot_edge);
    let mut scopes: Vec<Value> =
        gateways.map(|gateway| json!(gateway.details.device_scope)).collect();
    let mut children = 0;
    let mut is_partial = false;
    for index in 0..GATEWAYS_MAX {
        let Some(scope) = scopes.get(index) else { break };
        let behind = format!("ARRAY_CONTAINS(parentScopes, {scope})");
        children += count_rows(rest, "devices", &behind).await?;
        let query = format!(
            "SELECT deviceScope FROM devices WHERE capabilities.iotEdge = true AND {behind}"
        );
        let page = rest.query::<Gateway>(&query, GATEWAYS_MAX, None).await?;
        is_partial |= page.continuation.is_some();
        for nested in page.rows.iter().map(|gateway| json!(gateway.device_scope)) {
            if !scopes.contains(&nested) {
                scopes.push(nested);
            }
        }
    }
    let more = if is_partial || scopes.len() > GATEWAYS_MAX { "at least " } else { "" };
    Ok((children > 0)
        .then(|| format!(" This also cuts off {more}{} behind it.", count(children, "device"))))
}

pub(crate) async fn purge(rest: &RestClient, id: &str) -> Effect {
    let queued = rest.list_c2d(id).await?.messages.len() as u64;
    Ok((queued > 0).then(|| format!("This deletes {} of {id}.", count(queued, "queued message"))))
}

/// The hub does not store which authority has issued the certificate of a device.
pub(crate) async fn end_authority(rest: &RestClient, name: &str, verb: &str) -> Effect {
    if !rest.certificates().await?.iter().any(|authority| authority.name.eq_ignore_ascii_case(name))
    {
        return Ok(None);
    }
    let users = count_rows(rest, "devices", "authenticationType = 'certificateAuthority'").await?;
    Ok(Some(format!(
        "This {verb} the authority {name}, and cuts off the devices with its certificates: up to {}.",
        count(users, "device")
    )))
}

/// For an enrollment or a group that is deleted or disabled.
pub(crate) async fn end_enrollment(rest: &RestClient, collection: Collection, id: &str) -> Effect {
    rest.enrollment(collection, id).await?;
    if collection != Collection::Groups {
        return Ok(Some(format!(
            "The device {id} can then no longer register. It keeps its identity."
        )));
    }
    Ok(Some(format!(
        "The group {id} has registered {}. They keep their identity, but cannot register again, which many do at each start.",
        count_registered(rest, Some(id), |_| true).await?
    )))
}

/// The changes of an enrollment or a group after which some of its devices cannot register.
#[derive(Clone, Copy)]
pub(crate) struct EnrollmentChange {
    pub(crate) replaces_credentials: bool,
    pub(crate) ends_certificates: bool,
}

pub(crate) async fn change_enrollment(
    rest: &RestClient,
    collection: Collection,
    id: &str,
    change: EnrollmentChange,
) -> Effect {
    let before = rest.enrollment(collection, id).await?;
    let ends_certificates = change.ends_certificates && before.credential_policy_name.is_some();
    if !change.replaces_credentials && !ends_certificates {
        return Ok(None);
    }
    let devices = match collection {
        Collection::Groups => count_registered(rest, Some(id), |_| true).await?,
        _ => count(1, "device"),
    };
    let status = before.provisioning_status;
    let credentials = change.replaces_credentials.then(|| format!(
        "This replaces credentials of {id}, which is {status}. Devices with the old ones can no longer register: {devices}."
    ));
    let certificates = ends_certificates.then(|| {
        format!("Devices that request a certificate can no longer register. {id} has {devices}.")
    });
    Ok(join(credentials.into_iter().chain(certificates)))
}

/// Counts the chosen registrations of a group, or of the whole hub.
pub(super) async fn count_registered(
    rest: &RestClient,
    group: Option<&str>,
    is_chosen: impl Fn(&RegistrationView) -> bool,
) -> Result<String, ClientError> {
    let mut registered = 0;
    let mut next = None;
    for _ in 0..PAGES_MAX {
        let page =
            rest.provisioning_page(Collection::Registrations, group, next.as_deref()).await?;
        registered += page.0.into_iter().filter(&is_chosen).count() as u64;
        next = page.1;
        if next.is_none() {
            break;
        }
    }
    let more = if next.is_some() { "at least " } else { "" };
    Ok(format!("{more}{}", count(registered, "device")))
}

pub(crate) async fn delete_registration(rest: &RestClient, id: &str, with_device: bool) -> Effect {
    let state = rest.registration(id).await?;
    let next_attempt = if with_device || state.issued_certificates.is_empty() {
        "When the device registers again, it counts as new."
    } else {
        "The device can then neither connect nor register, until you delete its identity. See --with-device."
    };
    let mut sentences = vec![format!(
        "This deletes the registration {id}, and revokes the certificates that the hub issued for it. {next_attempt}"
    )];
    let device = state.device_id.unwrap_or_default();
    if with_device && rest.device(&device).await.is_ok() {
        sentences.extend(delete(rest, Target::device(&device)).await?);
    }
    Ok(join(sentences))
}

pub(crate) async fn revoke(rest: &RestClient, id: &str, serial: Option<&str>) -> Effect {
    let state = rest.registration(id).await?;
    let valid = state.issued_certificates.iter().filter(|certificate| {
        let is_chosen =
            serial.is_none_or(|serial| certificate.serial_number.eq_ignore_ascii_case(serial));
        is_chosen && matches!(certificate.status, IssuedStatus::Active | IssuedStatus::Replaced)
    });
    let valid = valid.count() as u64;
    Ok((valid > 0).then(|| {
        format!(
            "This revokes {} of {id} for good, and closes their connections.",
            count(valid, "certificate")
        )
    }))
}
