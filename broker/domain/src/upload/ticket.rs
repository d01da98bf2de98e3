//! The rules for starting and completing uploads (device-protocols.md 5.3).

use sha2::{Digest, Sha256};

use crate::error::{HubError, refuse};
use crate::ids::DeviceId;
use crate::limits::{BLOB_NAME_CHARS_MAX, DEVICE_ID_CHARS_MAX, RECORD_TEXT_BYTES_MAX, UPLOADS_MAX};
use crate::notice::Notice;
use crate::time::UnixMs;
use crate::upload::{UploadResult, UploadTicket};

/// Creates the correlation id of an upload. Its second half depends on the device, so the hub recognizes its own ids after it
/// has deleted the ticket. Contains only letters and digits, because some SDKs do not encode it in paths.
pub fn correlation_id(device: &DeviceId, random: u64) -> String {
    let random = format!("{random:016x}");
    let digest = Sha256::digest(format!("{random}{device}"));
    random + &hex::encode(&digest[..8])
}

/// Finds an open upload of a device. The error tells an upload that has ended from an unknown one.
pub fn find(
    tickets: Vec<UploadTicket>,
    device: &DeviceId,
    id: &str,
    now: UnixMs,
) -> Result<UploadTicket, HubError> {
    match tickets.into_iter().find(|ticket| ticket.correlation_id == id) {
        Some(ticket) if now < ticket.expires => Ok(ticket),
        None if !is_issued_to(device, id) => Err(HubError::UploadNotFound(id.to_owned())),
        Some(_) | None => Err(HubError::UploadExpired),
    }
}

/// Whether the hub created this correlation id for the device.
fn is_issued_to(device: &DeviceId, id: &str) -> bool {
    let random = id.get(..16).and_then(|random| u64::from_str_radix(random, 16).ok());
    random.is_some_and(|random| correlation_id(device, random) == id)
}

/// Adds an upload to those of a device, and removes expired ones, which do not count.
pub fn open(
    mut tickets: Vec<UploadTicket>,
    ticket: UploadTicket,
    now: UnixMs,
) -> Result<Vec<UploadTicket>, HubError> {
    let chars = ticket.blob_name.chars().count();
    if chars > DEVICE_ID_CHARS_MAX + 1 + BLOB_NAME_CHARS_MAX
        || ticket.correlation_id.len() > RECORD_TEXT_BYTES_MAX
    {
        return refuse(format!(
            "blob name too long, the maximum is {BLOB_NAME_CHARS_MAX} characters"
        ));
    }
    tickets.retain(|ticket| now < ticket.expires);
    if tickets.len() >= UPLOADS_MAX {
        return Err(HubError::TooManyUploads { max: UPLOADS_MAX });
    }
    tickets.push(ticket);
    Ok(tickets)
}

/// Removes an upload from those of a device. Returns the remaining ones, and the notification if the upload was
/// successful. An expired upload cannot be completed; it is removed when the device starts the next one.
pub fn close(
    mut tickets: Vec<UploadTicket>,
    device: &DeviceId,
    correlation_id: &str,
    result: UploadResult,
    now: UnixMs,
) -> Result<(Vec<UploadTicket>, Option<Notice>), HubError> {
    let index = tickets.iter().position(|ticket| ticket.correlation_id == correlation_id);
    let index = index.ok_or_else(|| HubError::UploadNotFound(correlation_id.to_owned()))?;
    if tickets[index].expires <= now {
        return Err(HubError::UploadExpired);
    }
    let ticket = tickets.remove(index);
    let notice = match result {
        UploadResult::Stored { blob_uri, bytes, last_updated } => Some(Notice::FileUpload {
            device: device.clone(),
            blob_uri,
            blob_name: ticket.blob_name,
            last_updated,
            bytes,
            at: now,
        }),
        UploadResult::Failed => None,
    };
    Ok((tickets, notice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_and_unknown_uploads_have_different_errors() {
        let device = |id: &str| DeviceId::new(id).unwrap();
        let id = correlation_id(&device("d"), 7);
        assert!(id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_alphanumeric()));
        let ticket = UploadTicket {
            correlation_id: id.clone(),
            blob_name: "d/a".into(),
            expires: UnixMs(100),
        };
        let open = |id: &str, now| find(vec![ticket.clone()], &device("d"), id, UnixMs(now));
        assert_eq!(open(&id, 99), Ok(ticket.clone()));
        assert_eq!(open(&id, 100), Err(HubError::UploadExpired));
        let none = |of: &str, id: &str| find(Vec::new(), &device(of), id, UnixMs(0));
        assert_eq!(none("d", &id), Err(HubError::UploadExpired));
        for (of, id) in [("e", id.clone()), ("d", id.to_uppercase()), ("d", id + "x")] {
            assert_eq!(none(of, &id), Err(HubError::UploadNotFound(id.clone())), "{of} {id}");
        }
    }
}
