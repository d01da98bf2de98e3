//! Events that the hub creates, such as twin changes: their properties and bodies (service-protocols.md 4.10).

use serde_json::Value;

use crate::event::{AppProperty, D2cMessage, MessageSource, SystemProperties};
use crate::ids::IdentityId;
use crate::job::Job;
use crate::time::UnixMs;
use crate::twin::text::json_text;
use crate::twin::{Object, Section, SectionChange, Twin, TwinUpdate};

/// Common data of an event. The methods create the message for each type of event.
#[derive(Clone, Copy, Debug)]
pub struct HubEvent<'a> {
    pub hub: &'a str,
    /// The device or module that the event is about.
    pub identity: &'a IdentityId,
    pub now: UnixMs,
    /// A random id for this event.
    pub correlation_id: &'a str,
}

impl HubEvent<'_> {
    /// A device or module connected or disconnected. `sequence` increases with each change. As text it has a fixed
    /// length, so that texts compare like numbers. Azure IoT Hub does not send `reason`.
    pub fn connection(&self, connected: bool, sequence: u64, reason: &str) -> D2cMessage {
        let operation = if connected { "deviceConnected" } else { "deviceDisconnected" };
        let body =
            serde_json::json!({ "sequenceNumber": format!("{sequence:064X}"), "reason": reason });
        self.message(MessageSource::ConnectionState, operation, &body)
    }

    /// An identity was created or deleted. `twin` is its twin at that time.
    pub fn lifecycle(&self, created: bool, twin: &Twin) -> D2cMessage {
        let operation = if created { "createDeviceIdentity" } else { "deleteDeviceIdentity" };
        self.message(MessageSource::DeviceLifecycle, operation, &self.whole_twin(twin).into())
    }

    /// A service changed a twin to `after`. If the change replaces a section, the event contains the whole twin,
    /// otherwise the changed parts.
    pub fn twin_update(&self, update: &TwinUpdate, after: &Twin) -> D2cMessage {
        let replaces = [&update.tags, &update.desired]
            .iter()
            .any(|change| matches!(change, Some(SectionChange::Replace(_))));
        if replaces {
            return self.message(
                MessageSource::TwinChange,
                "replaceTwin",
                &self.whole_twin(after).into(),
            );
        }
        let mut body = Object::new();
        body.insert("version".into(), after.version.into());
        if let Some(SectionChange::Patch(tags)) = &update.tags {
            body.insert("tags".into(), tags.clone().into());
        }
        if let Some(SectionChange::Patch(desired)) = &update.desired {
            body.insert(
                "properties".into(),
                section_patch_json("desired", desired, &after.desired),
            );
        }
        self.message(MessageSource::TwinChange, "updateTwin", &body.into())
    }

    /// A device changed its reported properties.
    pub fn reported_update(&self, patch: &Object, after: &Twin) -> D2cMessage {
        let mut body = Object::new();
        body.insert("version".into(), after.version.into());
        body.insert("properties".into(), section_patch_json("reported", patch, &after.reported));
        self.message(MessageSource::TwinChange, "updateTwin", &body.into())
    }

    /// The status of a job changed. `identity` determines only the partition of the event, and is not part of it.
    pub fn job(&self, job: &Job) -> D2cMessage {
        let mut message = self.message(MessageSource::JobLifecycle, job.operation(), &job.json());
        for property in &mut message.properties {
            if property.name == "deviceId" {
                *property =
                    AppProperty { name: "jobId".into(), value: Some(job.id.as_str().to_owned()) };
            }
        }
        message
    }

    fn whole_twin(&self, twin: &Twin) -> Object {
        let mut body = twin.service_view();
        body.insert("deviceId".into(), self.identity.device.as_str().into());
        if let Some(module) = &self.identity.module {
            body.insert("moduleId".into(), module.as_str().into());
        }
        body
    }

    fn message(&self, source: MessageSource, operation: &str, body: &Value) -> D2cMessage {
        let mut properties = vec![
            ("hubName", self.hub.to_owned()),
            ("deviceId", self.identity.device.to_string()),
            ("opType", operation.to_owned()),
            ("operationTimestamp", self.now.iso8601()),
            ("iothub-message-schema", source.schema().to_owned()),
        ];
        if let Some(module) = &self.identity.module {
            properties.insert(2, ("moduleId", module.to_string()));
        }
        let properties = properties
            .into_iter()
            .map(|(name, value)| AppProperty { name: name.into(), value: Some(value) });
        D2cMessage {
            system: SystemProperties {
                correlation_id: Some(self.correlation_id.to_owned()),
                user_id: Some(self.hub.to_owned()),
                content_type: Some("application/json".into()),
                content_encoding: Some("utf-8".into()),
                ..SystemProperties::default()
            },
            properties: properties.collect(),
            body: json_text(body).into(),
        }
    }
}

fn section_patch_json(name: &str, patch: &Object, after: &Section) -> Value {
    let mut values = patch.clone();
    if let Value::Object(metadata) = Value::from(after.metadata.to_json()) {
        values.insert("$metadata".into(), patched_metadata(&metadata, patch).into());
    }
    values.insert("$version".into(), after.version.into());
    let mut properties = Object::new();
    properties.insert(name.to_owned(), values.into());
    properties.into()
}

/// The metadata of the members that a patch contains, and of the objects around them.
fn patched_metadata(metadata: &Object, patch: &Object) -> Object {
    let mut found = Object::new();
    for (name, value) in metadata {
        match (patch.get(name), value) {
            (Some(Value::Object(patch)), Value::Object(inner)) => {
                found.insert(name.clone(), patched_metadata(inner, patch).into());
            }
            (Some(_), _) => drop(found.insert(name.clone(), value.clone())),
            (None, _) if name.starts_with('$') => drop(found.insert(name.clone(), value.clone())),
            (None, _) => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::DeviceId;
    use crate::limits::TwinLimits;
    use crate::registry::IfMatch;

    fn check(message: &D2cMessage, operation: &str, schema: &str, body: &str) {
        let property = |name: &str| {
            let found = message.properties.iter().find(|property| property.name == name);
            found.and_then(|property| property.value.as_deref())
        };
        assert_eq!(property("opType"), Some(operation));
        assert_eq!(property("iothub-message-schema"), Some(schema));
        assert_eq!(property("hubName"), Some("hub1"));
        assert_eq!(property("deviceId"), Some("d"));
        assert_eq!(property("operationTimestamp"), Some("1970-01-01T00:00:00.009Z"));
        assert_eq!(message.system.user_id.as_deref(), Some("hub1"));
        assert_eq!(message.system.content_encoding.as_deref(), Some("utf-8"));
        let got: Value = serde_json::from_slice(&message.body).unwrap();
        assert_eq!(got, serde_json::from_str::<Value>(body).unwrap(), "{got}");
    }

    #[test]
    fn each_event_has_its_operation_schema_and_body() {
        let identity = IdentityId::device(DeviceId::new("d").unwrap());
        let about =
            HubEvent { hub: "hub1", identity: &identity, now: UnixMs(9), correlation_id: "c" };
        let number = format!("{:064X}", 255);
        check(
            &about.connection(true, 255, "connected"),
            "deviceConnected",
            "deviceConnectionStateNotification",
            &format!(r#"{{"sequenceNumber":"{number}","reason":"connected"}}"#),
        );
        let new = Twin::new(UnixMs(1));
        let at = |ms: u64| UnixMs(ms).iso8601();
        let patch = r#"{"tags":{"a":null},"properties":{"desired":{"p":{"q":1},"x":2}}}"#;
        let update = TwinUpdate::parse_patch(patch.as_bytes()).unwrap();
        let limits = TwinLimits::DEFAULT;
        let changed = new.clone().update(update, &IfMatch::Any, &limits, UnixMs(5)).unwrap().twin;
        let patch = r#"{"properties":{"desired":{"p":{"q":2}}}}"#;
        let update = TwinUpdate::parse_patch(patch.as_bytes()).unwrap();
        let after = changed.update(update.clone(), &IfMatch::Any, &limits, UnixMs(9)).unwrap().twin;
        check(
            &about.twin_update(&update, &after),
            "updateTwin",
            "twinChangeNotification",
            &format!(
                r#"{{"version":4,"properties":{{"desired":{{"p":{{"q":2}},"$version":3,"$metadata":{{
                "$lastUpdated":"{n}","$lastUpdatedVersion":3,"p":{{"$lastUpdated":"{n}",
                "$lastUpdatedVersion":3,"q":{{"$lastUpdated":"{n}","$lastUpdatedVersion":3}}}}}}}}}}}}"#,
                n = at(9)
            ),
        );
        let mut whole = after.service_view();
        whole.insert("deviceId".into(), "d".into());
        let whole = Value::from(whole).to_string();
        let put = TwinUpdate { tags: Some(SectionChange::Replace(Object::new())), desired: None };
        check(&about.twin_update(&put, &after), "replaceTwin", "twinChangeNotification", &whole);
        check(
            &about.lifecycle(false, &after),
            "deleteDeviceIdentity",
            "deviceLifecycleNotification",
            &whole,
        );
        let names: Vec<_> = MessageSource::ALL.map(MessageSource::annotation).to_vec();
        assert_eq!(names[4], "deviceJobLifecycleEvents");
    }
}
