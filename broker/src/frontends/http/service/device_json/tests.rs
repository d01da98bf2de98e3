use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::device::{Authentication, DeviceIdentity, DeviceStatus, Thumbprints};
use ironhub_domain::time::UnixMs;

use super::*;

fn id() -> DeviceId {
    DeviceId::new("d1").unwrap()
}

fn check(body: &str, expected: Result<DeviceRequest, &str>) {
    match (read(id(), body.as_bytes()).map_err(|error| error.to_string()), expected) {
        (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{body}"),
        (Err(found), Err(part)) => assert!(found.contains(part), "{body}: {found}"),
        (found, expected) => panic!("{body}: {found:?}, expected {expected:?}"),
    }
}

fn sas(primary: &str, secondary: &str) -> DeviceRequest {
    let keys = SymmetricKeys { primary: primary.into(), secondary: secondary.into() };
    DeviceRequest { authentication: AuthenticationRequest::Sas(keys), ..DeviceRequest::new(id()) }
}

#[test]
fn absent_and_null_members_have_defaults() {
    check("{}", Ok(DeviceRequest::new(id())));
    check(r#"{"deviceId":"d1"}"#, Ok(DeviceRequest::new(id())));
    let nulls = r#"{"deviceId":null,"status":null,"statusReason":null,"authentication":null,
        "capabilities":null,"deviceScope":null,"parentScopes":null}"#;
    check(nulls, Ok(DeviceRequest::new(id())));
    let inner = r#"{"authentication":{"type":null,"symmetricKey":{"primaryKey":null},
        "x509Thumbprint":null},"capabilities":{}}"#;
    check(inner, Ok(DeviceRequest::new(id())));
}

#[test]
fn reads_all_members_that_clients_can_set() {
    let body = r#"{"deviceId":"d1","status":"disabled","statusReason":"lost",
        "authentication":{"type":"sas","symmetricKey":{"primaryKey":"cA==","secondaryKey":"cw=="}},
        "capabilities":{"iotEdge":true},"deviceScope":"ms-azure-iot-edge://e-1",
        "parentScopes":["a","b"]}"#;
    let expected = DeviceRequest {
        status: DeviceStatus::Disabled,
        status_reason: Some("lost".into()),
        iot_edge: true,
        device_scope: Some("ms-azure-iot-edge://e-1".into()),
        parent_scopes: vec!["a".into(), "b".into()],
        group: None,
        ..sas("cA==", "cw==")
    };
    check(body, Ok(expected));
}

#[test]
fn accepts_empty_keys() {
    // The body that the Node SDK sends if only the id is set (service-protocols.md 2.4).
    let body = r#"{"deviceId":"d1","authentication":{"type":"sas","symmetricKey":
        {"primaryKey":"","secondaryKey":""}}}"#;
    check(body, Ok(sas("", "")));
}

#[test]
fn the_authentication_type_is_case_insensitive_and_optional() {
    let with = |authentication| DeviceRequest { authentication, ..DeviceRequest::new(id()) };
    let thumbprints = Thumbprints { primary: Some("AB".into()), secondary: None };
    for body in [
        r#"{"authentication":{"type":"SelfSigned","x509Thumbprint":{"primaryThumbprint":"AB","secondaryThumbprint":""}}}"#,
        r#"{"authentication":{"x509Thumbprint":{"primaryThumbprint":"AB"}}}"#,
    ] {
        check(body, Ok(with(AuthenticationRequest::SelfSigned(thumbprints.clone()))));
    }
    let authority = with(AuthenticationRequest::CertificateAuthority);
    check(r#"{"authentication":{"type":"certificateAuthority"}}"#, Ok(authority));
    check(r#"{"authentication":{"type":"none"}}"#, Ok(with(AuthenticationRequest::None)));
    check(r#"{"authentication":{"type":"x"}}"#, Err("must be one of: sas, selfSigned"));
}

#[test]
fn unknown_fields_are_ignored() {
    let body = r#"{"deviceId":"d1","etag":"x","generationId":7,"connectionState":{},"new":[1]}"#;
    check(body, Ok(DeviceRequest::new(id())));
}

#[test]
fn refuses_malformed_json_and_wrong_types() {
    for body in [
        "",
        "{",
        "[]",
        "[\"d1\",null,null,null,null,null,null]",
        "null",
        "\"d1\"",
        "{} {}",
        "{\"deviceId\":\"d1\",,}",
    ] {
        check(body, Err("the body must be"));
    }
    for (body, part) in [
        (r#"{"deviceId":1}"#, "deviceId must be a string"),
        (r#"{"status":true}"#, "status must be a string"),
        (r#"{"statusReason":{}}"#, "statusReason must be a string"),
        (r#"{"authentication":"sas"}"#, "authentication must be an object"),
        (r#"{"authentication":["sas",null,null]}"#, "authentication must be an object"),
        (r#"{"capabilities":[true]}"#, "capabilities must be an object"),
        (r#"{"authentication":{"symmetricKey":{"primaryKey":5}}}"#, "primaryKey must be a string"),
        (r#"{"capabilities":{"iotEdge":"yes"}}"#, "iotEdge must be true or false"),
        (r#"{"parentScopes":"a"}"#, "parentScopes must be an array"),
        (r#"{"parentScopes":[1]}"#, "parentScopes must contain only strings"),
        (r#"{"status":"paused"}"#, "must be enabled or disabled"),
        (r#"{"deviceId":"D1"}"#, "must match \"d1\" in the path"),
        (r#"{"deviceId":""}"#, "must match \"d1\" in the path"),
    ] {
        check(body, Err(part));
    }
    assert!(read(id(), b"{\"statusReason\":\"\xff\"}").is_err());
    // Deeply nested JSON must not overflow the stack, whether it is ignored or parsed.
    let deep = |field| format!(r#"{{"{field}":{}{}}}"#, "[".repeat(30_000), "]".repeat(30_000));
    check(&deep("unknown"), Ok(DeviceRequest::new(id())));
    check(&deep("parentScopes"), Err("parentScopes must contain only strings"));
}

#[test]
fn writes_all_members_of_azure_iot_hub() {
    let keys = SymmetricKeys { primary: "cA==".into(), secondary: "cw==".into() };
    let identity = DeviceIdentity {
        generation: "638".into(),
        etag: "MTIz".into(),
        authentication: Authentication::Sas(keys),
        ..DeviceIdentity::new(id())
    };
    let expected = json!({
        "deviceId": "d1", "generationId": "638", "etag": "MTIz", "connectionState": "Disconnected",
        "status": "enabled", "statusReason": null,
        "connectionStateUpdatedTime": "0001-01-01T00:00:00Z",
        "statusUpdatedTime": "0001-01-01T00:00:00Z",
        "lastActivityTime": "0001-01-01T00:00:00Z",
        "cloudToDeviceMessageCount": 0,
        "authentication": {
            "symmetricKey": {"primaryKey": "cA==", "secondaryKey": "cw=="},
            "x509Thumbprint": {"primaryThumbprint": null, "secondaryThumbprint": null},
            "type": "sas",
        },
        "capabilities": {"iotEdge": false}, "deviceScope": null, "parentScopes": [],
    });
    let offline = DeviceView {
        identity: identity.clone(),
        connected: false,
        last_activity: UnixMs(0),
        connection_updated: UnixMs(0),
        c2d_count: 0,
    };
    assert_eq!(json!(write(&offline)), expected);
    let active = DeviceView {
        identity: DeviceIdentity {
            status_updated: Some(UnixMs(1_795_381_563_004)),
            authentication: Authentication::SelfSigned(Thumbprints {
                primary: Some("AB".into()),
                secondary: None,
            }),
            ..identity
        },
        connected: true,
        last_activity: UnixMs(1_795_381_563_123),
        connection_updated: UnixMs(1_795_381_563_000),
        c2d_count: 0,
    };
    let json = json!(write(&active));
    assert_eq!(json["connectionState"], "Connected");
    assert_eq!(json["lastActivityTime"], "2026-11-22T21:06:03.1230000Z");
    assert_eq!(json["statusUpdatedTime"], "2026-11-22T21:06:03.0040000Z");
    assert_eq!(json["authentication"]["type"], "selfSigned");
    assert_eq!(json["authentication"]["x509Thumbprint"]["primaryThumbprint"], "AB");
    assert_eq!(json["authentication"]["symmetricKey"]["primaryKey"], Value::Null);
}
