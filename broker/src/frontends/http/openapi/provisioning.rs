//! Schemas of enrollments, registrations and linked hubs.

use ironhub_domain::provisioning::linked_hub::WEIGHT_MAX;
use serde_json::{Value, json};

use super::schemas::{object, reference, text};

fn one_of(words: &[&str]) -> Value {
    json!({"type": "string", "enum": words})
}

fn pair(item: &Value) -> Value {
    object(json!({"primary": item, "secondary": item}))
}

fn enrollment() -> Value {
    let flag = json!({"type": "boolean"});
    let certificates = pair(&object(json!({"certificate": text(), "info": reference("Object")})));
    let attestation = object(json!({
        "type": one_of(&["symmetricKey", "x509"]),
        "symmetricKey": object(json!({"primaryKey": text(), "secondaryKey": text()})),
        "x509": object(json!({
            "clientCertificates": certificates,
            "signingCertificates": certificates,
            "caReferences": pair(&text()),
        })),
    }));
    let properties = json!({
        "registrationId": text(), "enrollmentGroupId": text(), "deviceId": text(),
        "maxDevices": {"type": "integer", "minimum": 0},
        "attestation": attestation,
        "provisioningStatus": one_of(&["enabled", "disabled"]),
        "capabilities": object(json!({"iotEdge": flag})),
        "initialTwin": reference("Object"),
        "reprovisionPolicy": object(json!({"updateHubAssignment": flag, "migrateDeviceData": flag})),
        "allocationPolicy": one_of(&["hashed", "geoLatency", "static", "custom"]),
        "iotHubs": {"type": "array", "items": {"type": "string"}},
        "customAllocationDefinition": object(json!({"webhookUrl": text(), "apiVersion": text()})),
        "credentialPolicyName": text(),
        "takeOver": {"type": "array", "items": {"type": "string"}},
        "registrationState": reference("Registration"),
        "etag": text(), "createdDateTimeUtc": text(), "lastUpdatedDateTimeUtc": text(),
    });
    json!({"type": "object", "required": ["attestation"], "properties": properties})
}

pub(super) fn schemas() -> [(&'static str, Value); 5] {
    let certificate = object(json!({
        "serialNumber": text(), "sha256Thumbprint": text(), "issuedDateTimeUtc": text(), "notAfterUtc": text(),
        "status": one_of(&["active", "replaced", "revoked", "expired"]),
    }));
    let registration = object(json!({
        "registrationId": text(), "deviceId": text(), "assignedHub": text(), "enrollmentGroupId": text(),
        "status": one_of(&["assigning", "assigned"]), "substatus": text(),
        "issuedCertificates": {"type": "array", "items": certificate},
        "etag": text(), "createdDateTimeUtc": text(), "lastUpdatedDateTimeUtc": text(),
    }));
    let enrollments = json!({"type": "array", "items": reference("Object"), "maxItems": 100});
    let changes = object(json!({
        "mode": one_of(&["create", "update", "updateIfMatchETag", "createOrUpdate", "delete"]),
        "enrollments": enrollments, "enrollmentGroups": enrollments,
    }));
    let weight = json!({"type": "integer", "minimum": 0, "maximum": WEIGHT_MAX});
    let error = json!({"errorCode": {"type": "integer"}, "message": text(), "trackingId": text(), "timestampUtc": text()});
    [
        ("Enrollment", enrollment()),
        ("EnrollmentChanges", changes),
        ("Registration", registration),
        ("LinkedHub", object(json!({"connectionString": text(), "weight": weight}))),
        ("ProvisioningError", object(error)),
    ]
}
