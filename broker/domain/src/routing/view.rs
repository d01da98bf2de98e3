//! Messages as conditions of routes see them (service-protocols.md 4.11).

use std::cell::OnceCell;

use serde_json::Value;

use super::body;
use crate::event::{D2cMessage, Origin};
use crate::query::{Datum, Row, Step};
use crate::time::UnixMs;

/// A message with its sender. The body is parsed when the first condition needs it.
pub struct MessageView<'a> {
    message: &'a D2cMessage,
    origin: Option<&'a Origin>,
    enqueued: UnixMs,
    twin: Option<&'a dyn Row>,
    body: OnceCell<Option<Value>>,
}

impl<'a> MessageView<'a> {
    /// A message that arrived at `enqueued`. `origin` is the sender; `None` in a route test. `twin` is the twin of the
    /// sender. It can be `None` if [`RoutingTable::needs_twin`](super::RoutingTable::needs_twin) returns false; then
    /// all its values are undefined.
    pub fn new(
        message: &'a D2cMessage,
        origin: Option<&'a Origin>,
        enqueued: UnixMs,
        twin: Option<&'a dyn Row>,
    ) -> Self {
        Self { message, origin, enqueued, twin, body: OnceCell::new() }
    }

    /// The value at a path in the twin.
    pub(super) fn twin(&self, path: &[Step]) -> Option<Datum<'_>> {
        let twin = self.twin?;
        if path.is_empty() {
            return None;
        }
        twin.value(path).or_else(|| find_ignoring_case(twin, path))
    }

    fn body(&self, path: &[Step]) -> Option<Datum<'_>> {
        // According to Azure's documentation, the whole body is undefined, and so are elements if the body is an array.
        let [Step::Name(_), ..] = path else { return None };
        self.json_body()?.value(path)
    }

    /// The body, if conditions can read it.
    pub(super) fn json_body(&self) -> Option<&Value> {
        self.body.get_or_init(|| body::parse(&self.message.system, &self.message.body)).as_ref()
    }

    fn system(&self, name: &str) -> Option<Datum<'_>> {
        let system = &self.message.system;
        let own = match name {
            "$messageId" => &system.message_id,
            "$correlationId" => &system.correlation_id,
            "$userId" => &system.user_id,
            "$to" => &system.to,
            "$contentType" => &system.content_type,
            "$contentEncoding" => &system.content_encoding,
            "$dt-subject" => &system.component_name,
            "$creation-time-utc" => &system.creation_time,
            "$enqueuedTime" => return Some(Datum::string(self.enqueued.registry_time())),
            _ => return self.origin_property(name).map(Datum::text),
        };
        own.as_deref().map(Datum::text)
    }

    /// The system properties that the hub sets.
    fn origin_property(&self, name: &str) -> Option<&str> {
        let origin = self.origin?;
        match name {
            "$connectionDeviceId" => Some(origin.device.as_str()),
            "$connectionModuleId" => origin.module.as_ref().map(|module| module.as_str()),
            "$connectionDeviceGenerationId" => Some(&origin.generation),
            "$connectionAuthMethod" => Some(origin.auth.json()),
            "$dt-dataschema" => origin.model_id.as_deref(),
            _ => None,
        }
    }

    /// An application property. Its name is case-insensitive; if several match, the first one is used. A name can
    /// contain dots, which the parser treats as a path.
    fn application(&self, path: &[Step]) -> Option<Datum<'_>> {
        let names = path.iter().map(|step| match step {
            Step::Name(name) => Some(name.as_str()),
            Step::Index(_) => None,
        });
        let name = names.collect::<Option<Vec<_>>>()?.join(".");
        let mut properties = self.message.delivered_properties();
        let (_, value) = properties.find(|(own, _)| own.eq_ignore_ascii_case(&name))?;
        Some(value.map_or(Datum::Null, Datum::text))
    }
}

impl Row for MessageView<'_> {
    fn value(&self, path: &[Step]) -> Option<Datum<'_>> {
        match path {
            [Step::Name(name), rest @ ..] if name == "$body" => self.body(rest),
            [Step::Name(name), rest @ ..] if name == "$twin" => self.twin(rest),
            [Step::Name(name)] if name.starts_with('$') => {
                self.system(name).or_else(|| self.application(path))
            }
            path => self.application(path),
        }
    }
}

/// In routes, Azure IoT Hub ignores the letter case of names in twins. An exact match is preferred.
fn find_ignoring_case<'a>(twin: &'a dyn Row, path: &[Step]) -> Option<Datum<'a>> {
    let section = match path {
        [Step::Name(name), ..] if name == "tags" => 1,
        [Step::Name(name), _, ..] if name == "properties" => 2,
        _ => return None,
    };
    let (section, rest) = path.split_at(section);
    let mut value = &twin.value(section)?.into_value();
    for step in rest {
        value = match (step, value) {
            (Step::Index(index), Value::Array(elements)) => elements.get(*index)?,
            (Step::Name(name), Value::Object(members)) => {
                let mut similar = members.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
                members.get(name).or_else(|| similar.next().map(|(_, value)| value))?
            }
            _ => return None,
        };
    }
    Some(value.clone().into())
}
