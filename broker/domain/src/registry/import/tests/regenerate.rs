use serde_json::json;

use crate::device::Authentication;
use crate::ids::{DeviceId, IdentityId};
use crate::registry::{PolicyKey, RegenerateRequest, RotatedKeys};
use crate::test_values::keys;

#[test]
fn policy_keys_are_parsed_and_rotated() {
    let current = Authentication::Sas(keys("p", "s"));
    let fresh = keys("P", "S");
    for (word, expected) in [
        ("Primary", keys("P", "s")),
        ("primaryKey", keys("P", "s")),
        ("secondary", keys("p", "S")),
        ("SecondaryKEY", keys("p", "S")),
        ("both", keys("P", "S")),
        ("SWAP", keys("s", "p")),
    ] {
        let rotated = PolicyKey::parse(word).unwrap().rotate(&current, &fresh).unwrap();
        assert!(rotated == expected, "{word}");
    }
    for other in [Authentication::None, Authentication::CertificateAuthority] {
        let refused = PolicyKey::Swap.rotate(&other, &fresh).unwrap_err();
        assert!(refused.to_string().contains(other.type_name()), "{refused}");
    }
    for invalid in ["", "Key", "Unknown", "bothKey", "swapKey"] {
        assert_eq!(PolicyKey::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn request_has_an_error_for_each_invalid_identity() {
    let body = r#"{"policyKey":"primary","devices":[{"id":"d1"},{"id":"d1","moduleId":"m1"},
        {"id":"d 2","moduleId":null},{},7]}"#;
    let request = RegenerateRequest::parse(body.as_bytes()).unwrap();
    let named: Vec<_> = request
        .identities
        .iter()
        .map(|one| one.as_ref().map(ToString::to_string).map_err(|f| f.error.code().number))
        .collect();
    assert_eq!(
        named,
        [Ok("d1".into()), Ok("d1/m1".into()), Err(400_004), Err(400_012), Err(400_012)]
    );
    let identity = request.identities[1].clone().unwrap();
    let rotated = [RotatedKeys { identity, keys: keys("p", "s") }];
    let fault = request.identities[2].clone().unwrap_err();
    let answer = request.result_json(&rotated, &[fault], true);
    assert_eq!(answer["policyKey"], "primaryKey");
    let expected = json!([{"id": "d1", "moduleId": "m1", "primaryKey": "p", "secondaryKey": "s"}]);
    assert_eq!(answer["rotatedKeys"], expected);
    assert_eq!(answer["errors"][0]["id"], "d 2");
    assert_eq!(answer["errors"][0]["errorCode"], 400_004);
}

#[test]
fn existing_keys_require_permission_to_read() {
    let identity = IdentityId::device(DeviceId::new("d1").unwrap());
    let rotated = [RotatedKeys { identity, keys: keys("p", "s") }];
    for (policy_key, shown) in [
        (PolicyKey::Primary, json!(["p", null])),
        (PolicyKey::Secondary, json!([null, "s"])),
        (PolicyKey::Both, json!(["p", "s"])),
        (PolicyKey::Swap, json!([null, null])),
    ] {
        let request = RegenerateRequest { policy_key, identities: Vec::new() };
        for (may_read, expected) in [(false, shown), (true, json!(["p", "s"]))] {
            let answer = request.result_json(&rotated, &[], may_read);
            let keys = &answer["rotatedKeys"][0];
            let keys = json!([keys["primaryKey"], keys["secondaryKey"]]);
            assert_eq!(keys, expected, "{policy_key:?} {may_read}");
        }
    }
}

#[test]
fn invalid_requests_are_refused() {
    let many = vec!["{}"; 101].join(",");
    for (body, code) in [
        ("", 400_004),
        ("[]", 400_004),
        (r#"{"policyKey":"third","devices":[{"id":"a"}]}"#, 400_004),
        (r#"{"policyKey":"swap"}"#, 400_004),
        (r#"{"policyKey":"swap","devices":[]}"#, 400_004),
        (&format!(r#"{{"policyKey":"swap","devices":[{many}]}}"#), 413_002),
        (&" ".repeat(70_000), 413_001),
    ] {
        let refused = RegenerateRequest::parse(body.as_bytes()).unwrap_err();
        assert_eq!(refused.code().number, code, "{body}");
    }
}
