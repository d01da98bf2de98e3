use proptest::prelude::*;

use super::super::device_api::{RegisterRequest, read_renewal};
use super::*;
use EnrollmentKind::{Group, Individual};

fn full() -> Value {
    json!({
        "registrationId": "d",
        "deviceId": "device",
        "attestation": {"type": "x509", "x509": {"clientCertificates": {"primary": {"certificate": "leaf"}}}},
        "provisioningStatus": "Disabled",
        "capabilities": {"iotEdge": true},
        "initialTwin": {"tags": {"a": 1}, "properties": {"desired": {"b": 2, "$version": 7}}},
        "reprovisionPolicy": {"updateHubAssignment": true, "migrateDeviceData": false},
        "allocationPolicy": "custom",
        "iotHubs": ["hub"],
        "customAllocationDefinition": {"webhookUrl": "https://x/y?code=secret", "apiVersion": "1"},
        "optionalDeviceInformation": {"c": 3},
        "certificatePolicyName": "policy",
    })
}

#[test]
fn an_enrollment_that_is_read_and_sent_back_keeps_its_secrets() {
    let keys = json!({"attestation": {"type": "symmetricKey"}});
    for json in [full(), keys] {
        let stored = read(Individual, "d", &json).unwrap().complete(None, &fresh());
        let visible = json!(stored.view(Secrets::Omit));
        assert_eq!(serde_json::from_value(visible.clone()).ok(), Some(stored.view(Secrets::Omit)));
        let text = visible.to_string();
        assert!(!text.contains(&key(100)) && !text.contains("secret"), "{text}");
        let other = Fresh { keys: super::keys(200), ..fresh() };
        let again = read(Individual, "D", &visible).unwrap().complete(Some(&stored), &other);
        assert_eq!(again.view(Secrets::Include), stored.view(Secrets::Include));
        assert_eq!(again, stored);
    }
}

#[test]
fn invalid_enrollments_are_refused_with_the_reason() {
    let reference = json!({"type": "x509", "x509": {"caReferences": {"primary": "ca"}}});
    let short = json!({"type": "symmetricKey", "symmetricKey": {"primaryKey": "AAAA"}});
    for (member, value, expected) in [
        ("registrationId", json!("other"), "must be the id in the path"),
        ("attestation", json!(null), "attestation.type must be"),
        ("attestation", json!({"type": "tpm"}), "TPM attestation is not supported"),
        ("attestation", reference, "only clientCertificates"),
        ("attestation", short, "too short"),
        ("provisioningStatus", json!("off"), "must be one of: enabled, disabled"),
        ("capabilities", json!([]), "capabilities must be an object"),
        ("customAllocationDefinition", json!(null), "requires customAllocationDefinition"),
        ("customAllocationDefinition", json!({"webhookUrl": "ftp://x"}), "http or https"),
        ("iotHubs", json!([1]), "host names"),
        ("initialTwin", json!({"tags": {"a.b": 1}}), "tags"),
    ] {
        let mut json = full();
        json[member] = value;
        let error = read(Individual, "d", &json).unwrap_err().to_string();
        assert!(error.contains(expected), "{member}: {error}");
    }
}

#[test]
fn only_queries_for_everything_are_accepted() {
    for (body, is_valid) in [
        ("", true),
        (r#"{"query":"*"}"#, true),
        (r#"{"query":"SELECT *"}"#, true),
        (r#"{"query":"{'additional_properties': {}, 'query': 'SELECT *'}"}"#, true),
        (r#"{"query":"select * from enrollments"}"#, true),
        (r#"{"query":"SELECT * FROM enrollments WHERE deviceId = 'a'"}"#, false),
    ] {
        assert_eq!(service_api::check_query(body.as_bytes()).is_ok(), is_valid, "{body}");
    }
}

#[test]
fn the_body_of_a_registration_is_optional() {
    for body in ["", " ", "{}", r#"{"registrationId":"d","payload":null,"tpm":null}"#] {
        let request = RegisterRequest::parse(body.as_bytes());
        assert_eq!(request, Ok(RegisterRequest { payload: None, csr: None }), "{body}");
    }
    for body in ["[]", r#"{"csr":"?"}"#, r#"{"tpm":{"endorsementKey":"AA=="}}"#] {
        assert!(RegisterRequest::parse(body.as_bytes()).is_err(), "{body}");
    }
}

#[test]
fn the_payload_of_a_registration_stays_text() {
    let payload = r#"{"b": {"":{}}, "a": 1e400}"#;
    let request = RegisterRequest::parse(format!(r#"{{"Payload": {payload}}}"#).as_bytes());
    assert_eq!(request.unwrap().payload, Some(JsonText(payload.to_owned())));
}

/// JSON objects whose names and texts are mostly those that the decoders look for.
fn documents() -> impl Strategy<Value = Value> {
    const WORDS: &str = "attestation type x509 symmetricKey primaryKey clientCertificates signingCertificates caReferences \
        primary certificate info sha256Thumbprint notAfterUtc initialTwin tags properties desired reported iotHubs mode create \
        delete enrollments enrollmentGroups registrationId etag id csr tpm payload authentication weight query é";
    let words: Vec<String> = WORDS.split_whitespace().map(str::to_owned).collect();
    let word = proptest::sample::select(words);
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        word.clone().prop_map(Value::from),
    ];
    leaf.prop_recursive(5, 64, 8, move |inner| {
        prop_oneof![
            1 => proptest::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            4 => proptest::collection::vec((word.clone(), inner), 0..8)
                .prop_map(|members| members.into_iter().collect()),
        ]
    })
}

proptest! {
    #[test]
    fn no_body_causes_a_panic(json in documents(), cut in 0..4usize) {
        let text = json.to_string();
        let body = &text.as_bytes()[..text.len() - cut / 3];
        let device = id("d").device_id().clone();
        for kind in [Individual, Group] {
            let _ = service_api::read_enrollment(kind, "d", body, parse_certificate);
            let _ = service_api::read_bulk(kind, body, parse_certificate);
        }
        let _ = service_api::check_query(body);
        let _ = RegisterRequest::parse(body);
        let _ = read_renewal(&device, body);
        let _ = linked_hub::read_link(body);
        let _ = linked_hub::read_identity(&device, body);
        let _ = linked_hub::read_twin(body);
    }
}
