//! Tests of the encoding: requests, messages of other versions, and invalid bytes.

// Panics in test helpers fail the test.
#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::device::{Authentication, DeviceStatus};
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::{DeviceId, IdError, ModuleId};
use ironhub_domain::partition::Command;
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode};

use crate::requests::registry::{DeleteModule, GetDevice, PutDevice};
use crate::session::{Control, Features};
use crate::wire::{Inline, Member, Schema, decode, encode};
use crate::{Place, Request, commands, records};

fn device() -> DeviceId {
    DeviceId::new("dev1").unwrap()
}

/// Encodes and decodes a value.
fn passed<T: Member>(value: &T) -> T {
    decode(encode(value).into()).unwrap()
}

#[test]
fn requests_survive_the_encoding() {
    let mut request = DeviceRequest::new(device());
    request.status = DeviceStatus::Disabled;
    request.status_reason = Some(String::new());
    request.parent_scopes = vec![String::new(), "ms-azure-iot-edge://edge-1".to_owned()];
    let put = passed(&PutDevice { mode: PutMode::Create, request: request.clone() });
    assert_eq!((put.mode, put.request), (PutMode::Create, request));

    let module = ModuleId::new("m").unwrap();
    for if_match in [None, Some(IfMatch::Any), Some(IfMatch::Tags(vec!["x".to_owned()]))] {
        let delete = DeleteModule { device: device(), module: module.clone(), if_match };
        assert_eq!(passed(&delete).if_match, delete.if_match);
    }
}

#[test]
fn replies_survive_the_encoding() {
    let reply: Result<Vec<u32>, HubError> = Err(HubError::DeviceNotFound("dev1".into()));
    assert_eq!(passed(&reply), reply);
    let reply: Result<(), HubError> = Ok(());
    assert_eq!(passed(&reply), reply);
    let reply: Result<Vec<i32>, HubError> = Ok(vec![0, -1, i32::MIN]);
    assert_eq!(passed(&reply), reply);
}

#[test]
fn the_encoding_does_not_change() {
    let request = GetDevice { device: device() };
    assert_eq!((GetDevice::KIND, request.place()), (1, Place::Device(&device())));
    assert_eq!(encode(&request), b"\x0a\x06\x0a\x04dev1");
    let features = Some(Features { c2d: true, ..Features::default() });
    let control = Control { features, credit: 300, end: true, ..Control::default() };
    assert_eq!(encode(&control), b"\x0a\x09\x1a\x02\x08\x01\x20\xac\x02\x38\x01");
}

/// A message before and after a new version has added fields.
#[derive(Debug, PartialEq)]
struct Old {
    name: String,
}
message!(Old { 1 name });

#[derive(Debug, PartialEq)]
struct New {
    name: String,
    count: u32,
    labels: Vec<String>,
    reason: Option<String>,
    inner: Control,
}
message!(New { 1 name, 2 count, 3 labels, 4 reason, 5 inner });

#[test]
fn nodes_of_different_versions_understand_each_other() {
    let name = || "dev1".to_owned();
    let inner = Control { credit: 7, ..Control::default() };
    let new = New { name: name(), count: 5, labels: vec![name()], reason: Some(name()), inner };
    assert_eq!(decode::<Old>(encode(&new).into()), Ok(Old { name: name() }));
    let inner = Control::default();
    let expected = New { name: name(), count: 0, labels: vec![], reason: None, inner };
    assert_eq!(decode::<New>(encode(&Old { name: name() }).into()), Ok(expected));
}

#[test]
fn missing_ids_and_unknown_variants_are_errors() {
    let error = decode::<GetDevice>(Bytes::from_static(b"\x0a\x00")).unwrap_err();
    assert!(error.why().starts_with("field 1: field 1: "), "{error}");
    assert_eq!(error.refusal(), Some(&IdError::Empty.into()));
    assert!(decode::<Authentication>(Bytes::from_static(b"\x0a\x03\xfa\x01\x00")).is_err());
}

#[test]
fn damaged_messages_do_not_panic() {
    let mut request = DeviceRequest::new(device());
    request.parent_scopes = vec!["a".to_owned(); 3];
    let bytes = encode(&PutDevice { mode: PutMode::Create, request });
    for at in 0..bytes.len() {
        let _ = decode::<PutDevice>(Bytes::copy_from_slice(&bytes[..at]));
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << bit;
            let _ = decode::<PutDevice>(damaged.into());
        }
    }
}

#[test]
fn stored_commands_and_records_keep_their_bytes() {
    for line in include_str!("stored_samples.txt").lines().filter(|line| !line.starts_with('#')) {
        let (name, hex) = line.split_once(':').unwrap();
        let hex = hex.trim();
        let pairs = (0..hex.len()).step_by(2).map(|at| &hex[at..at + 2]);
        let stored: Bytes = pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
        let again = match name {
            "command" => commands::encode(&commands::decode(&stored).expect(line)),
            record => records::transcode(record, &stored).expect(line).into(),
        };
        assert_eq!(again, stored, "{line}");
    }
}

#[test]
fn commands_are_unknown_if_damaged_and_refused_if_an_id_is_invalid() {
    let unknown: [&[u8]; 6] =
        [b"", b"\x7f", b"\x54", b"\x09\x0a\x05d", b"\x09\x08\x01", b"\x28\x0a\x03\x0a\x01d"];
    for command in unknown {
        let result = commands::decode(&Bytes::from_static(command));
        assert!(matches!(result, Err(HubError::Internal(_))), "{command:?}: {result:?}");
    }
    let result = commands::decode(&Bytes::from_static(b"\x09\x0a\x01 "));
    assert_eq!(result, Err(IdError::Character(' ').into()));
}

#[test]
fn only_commands_that_delete_data_free_space() {
    let deleting = [
        "TrimEvents",
        "DeleteStream",
        "MoveCursor",
        "DeleteDevice",
        "DeleteDocument",
        "SweepC2d",
        "PurgeC2d",
        "DeleteModule",
    ];
    let mut schema = Schema::default();
    schema.add_root::<Command>("command");
    let schema = schema.to_string();
    let kinds: Vec<u8> = (0..0x60).filter(|kind| commands::frees_space(&[*kind])).collect();
    assert_eq!(kinds.len(), deleting.len());
    for (name, kind) in deleting.iter().zip(kinds) {
        assert!(schema.contains(&format!(" {name} = {kind};")), "{name}");
    }
}

#[test]
fn a_full_disk_accepts_only_the_documents_with_the_running_time_the_layout_kafka_groups_and_losses()
{
    for kind in DocumentKind::ALL {
        let document =
            Document { id: "a".into(), etag: "b".into(), body: Bytes::new(), label: String::new() };
        let command = Command::PutDocument { kind, document, mode: PutMode::Create };
        let encoded = commands::encode(&command);
        assert_eq!(
            commands::frees_space(&encoded),
            matches!(
                kind,
                DocumentKind::Cluster
                    | DocumentKind::Layout
                    | DocumentKind::KafkaGroup
                    | DocumentKind::Loss
            ),
            "{kind:?}"
        );
        assert_eq!(commands::decode(&encoded), Ok(command));
    }
}

#[test]
#[should_panic(expected = "two fields of Overlap have the number 2")]
fn the_schema_refuses_a_number_that_is_used_twice() {
    struct Overlap {
        pair: (u32, u32),
        count: u32,
    }
    message!(Overlap { 1 pair as Inline, 2 count });
    Schema::default().add_root::<Overlap>("test");
}
