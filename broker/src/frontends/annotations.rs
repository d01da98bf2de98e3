//! The message annotations of an event, which AMQP and Kafka consumers get (service-protocols.md 4.7).

use ironhub_domain::event::{Event, MessageSource};

/// The annotation with the time of the event. It is a timestamp, and all others are texts.
pub(super) const ENQUEUED_TIME: &str = "iothub-enqueuedtime";

/// Returns the names and the values of the texts.
pub(super) fn list(event: &Event) -> impl Iterator<Item = (&'static str, &str)> {
    let (origin, system) = (&event.origin, &event.message.system);
    // Job events have the name of the job in this field, which is not a device.
    let has_device = origin.source != MessageSource::JobLifecycle;
    // Hub-generated events have no device credentials.
    let has_credentials = origin.source == MessageSource::Telemetry;
    let all = [
        ("iothub-connection-device-id", has_device.then_some(origin.device.as_str())),
        ("iothub-connection-module-id", origin.module.as_ref().map(|module| module.as_str())),
        (
            "iothub-connection-auth-generation-id",
            has_credentials.then_some(origin.generation.as_str()),
        ),
        ("iothub-connection-auth-method", has_credentials.then_some(origin.auth.json())),
        ("iothub-message-source", Some(origin.source.annotation())),
        ("dt-dataschema", origin.model_id.as_deref()),
        ("dt-subject", system.component_name.as_deref()),
        ("iothub-interface-id", system.interface_id.as_deref()),
        ("iothub-message-schema", system.message_schema.as_deref()),
        ("iothub-outputname", system.output_name.as_deref()),
        ("iothub-creation-time-utc", system.creation_time.as_deref()),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?)))
}
