//! The operations of the cross-protocol test (`tests/sdk/devices/test_equivalence.py`), through an adapter.

use std::time::Duration;

use ironhub_api::replies::identities::{ConnectionState, Device};
use ironhub_client::{MethodRequest, OutgoingMessage, RestClient, Target};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::program::{Program, Response};
use crate::CommandError;
use crate::connection::HubConnection;
use crate::events::{Consumer, StartAt};

/// Time limit for an effect at the other end.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval for reading the state of the device until an effect is visible.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Supported,
    /// The adapter refuses the operation.
    Missing(String),
    /// The adapter accepts the operation, but the effect differs from that of a native device.
    Deviates(String),
}

type Results = Vec<(&'static str, Outcome)>;

/// The messages of the cross-protocol test: name, command, and the expected members of the event.
fn messages() -> [(&'static str, &'static str, Value); 4] {
    [
        ("telemetry", "send 21.5", json!({ "body": "21.5" })),
        (
            "telemetry: properties",
            "send ?%24.mid=id%2F1+x&%24.cid=c%261&%24.ct=application%2Fjson&%24.ce=utf-8&plain=v%3D1%2B2&empty= {\"json\":true}",
            json!({
                "body": { "json": true }, "properties": { "plain": "v=1+2", "empty": "" },
                "systemProperties": {
                    "message-id": "id/1 x", "correlation-id": "c&1",
                    "content-type": "application/json", "content-encoding": "utf-8",
                },
            }),
        ),
        ("telemetry: binary body", "send64 AP8QgA==", json!({ "bodyBase64": "AP8QgA==" })),
        (
            "telemetry: empty body",
            "send ?only=properties ",
            json!({ "body": "", "properties": { "only": "properties" } }),
        ),
    ]
}

/// The state of a check.
pub(super) struct Check<'a> {
    rest: RestClient,
    id: &'a str,
    program: Program,
    events: Consumer,
    results: Results,
}

impl<'a> Check<'a> {
    /// Runs all operations with a device. `key` is empty if the adapter does not need it.
    pub(super) async fn run(
        hub: &HubConnection,
        id: &'a str,
        key: &str,
        command: &[String],
    ) -> Result<Results, CommandError> {
        let events = Consumer::open(hub, None, None, None, StartAt::Latest).await?;
        let program = Program::start(command)?;
        let mut check = Self { rest: hub.rest(), id, program, events, results: Vec::new() };
        check.logins(key).await;
        if !check.results.contains(&("attach", Outcome::Supported)) {
            return Ok(check.results);
        }
        check.telemetry().await?;
        check.twins().await?;
        check.methods().await;
        check.messages().await?;
        let refused = check.program.refuses("no-such-command \u{1}").await;
        check.note("refuses an unknown command", refused);
        check.reconnects(key, command).await?;
        check.events.close().await;
        Ok(check.results)
    }

    /// Notes an operation that the adapter accepted.
    fn note(&mut self, name: &'static str, effect: Result<(), String>) {
        let outcome = effect.map_or_else(Outcome::Deviates, |()| Outcome::Supported);
        self.results.push((name, outcome));
    }

    /// Notes that the adapter refused an operation.
    fn missing(&mut self, name: &'static str, why: String) {
        self.results.push((name, Outcome::Missing(why)));
    }

    async fn logins(&mut self, key: &str) {
        if !key.is_empty() {
            let wrong = format!("attach {} d3Jvbmcga2V5IG9mIHRoZSBkZXZpY2U=", self.id);
            let refused = self.program.refuses(&wrong).await;
            self.note("refuses a wrong key", refused);
        }
        match self.program.ask(format!("attach {} {key}", self.id).trim_end()).await {
            Ok(_) => {
                let connected = self.until_state(ConnectionState::Connected).await;
                self.note("attach", connected);
            }
            // Every adapter must support this, so it is not merely missing.
            Err(why) => self.note("attach", Err(why)),
        }
    }

    async fn telemetry(&mut self) -> Result<(), CommandError> {
        for (name, command, expected) in messages() {
            match self.program.ask(command).await {
                Ok(_) => {
                    let found = self.next_event().await?;
                    self.note(name, found.and_then(|event| contains(&event, &expected)));
                }
                Err(why) => self.missing(name, why),
            }
        }
        let mut order = Ok(());
        for number in 0..10 {
            if let Err(why) = self.program.ask(&format!("send {number}")).await {
                order = Err(why);
            }
        }
        for number in 0..10 {
            let event = self.next_event().await?;
            let expected = json!({ "body": number.to_string() });
            order = order.and(event.and_then(|event| contains(&event, &expected)));
        }
        self.note("telemetry: order", order);
        Ok(())
    }

    /// The next event of the device, or the reason why there is none.
    async fn next_event(&mut self) -> Result<Result<Value, String>, CommandError> {
        let until = Instant::now() + EFFECT_TIMEOUT;
        while let Ok(event) = timeout(until - Instant::now().min(until), self.events.next()).await {
            let event = event?.json();
            if event["deviceId"] == self.id {
                return Ok(Ok(event));
            }
        }
        Ok(Err("the message did not arrive at the event endpoint".into()))
    }

    async fn twins(&mut self) -> Result<(), CommandError> {
        let target = Target { device: self.id, module: None };
        let patch =
            json!({ "properties": { "desired": { "interval": 5, "limits": { "low": 1 } } } });
        self.rest.update_twin(target, &patch, false, None).await?;
        let reports = [r#"{"version":"1.0","network":{"up":true}}"#, r#"{"version":null}"#];
        let mut reported = Ok(String::new());
        for report in reports {
            reported = match reported {
                Ok(_) => self.program.ask(&format!("report {report}")).await,
                refused => refused,
            };
        }
        match reported {
            Ok(_) => {
                let twin = self.rest.twin(target).await?;
                let reported = &twin["properties"]["reported"];
                let effect = if reported["version"].is_null() {
                    contains(reported, &json!({ "network": { "up": true } }))
                } else {
                    Err("a property with the value null was not removed".into())
                };
                self.note("reported properties", effect);
            }
            Err(why) => self.missing("reported properties", why),
        }
        match self.program.ask("twin").await {
            Ok(twin) => {
                let expected = json!({ "desired": { "interval": 5 } });
                self.note(
                    "read the twin",
                    parse(&twin).and_then(|twin| contains(&twin, &expected)),
                );
            }
            Err(why) => self.missing("read the twin", why),
        }
        if let Err(why) = self.program.ask("listen").await {
            self.missing("desired properties", why);
            return Ok(());
        }
        let patch = json!({ "properties": { "desired": { "interval": 6 } } });
        self.rest.update_twin(target, &patch, false, None).await?;
        // The first notification can contain older changes.
        let changed = loop {
            match self.program.event("desired").await.and_then(|event| parse(&event)) {
                Ok(event) if event["interval"] == 6 => break Ok(()),
                Ok(_) => {}
                Err(why) => break Err(why),
            }
        };
        self.note("desired properties", changed);
        Ok(())
    }

    async fn methods(&mut self) {
        let call = MethodRequest {
            name: "reboot".into(),
            payload: Some(json!({ "deep": { "er": [null] } })),
            response_timeout: EFFECT_TIMEOUT,
            connect_timeout: Duration::from_secs(5),
        };
        let rest = &self.rest;
        let program = &mut self.program;
        let device = async {
            let event = program.event("method").await?;
            let (id, call) = event.split_once(' ').ok_or("the event has no name")?;
            let (name, payload) = call.split_once(' ').unwrap_or((call, ""));
            let payload = parse(payload)?;
            program.ask(&format!("answer {id} 201 {}", json!([name, payload]))).await
        };
        let target = Target { device: self.id, module: None };
        let (answered, response): (Response, _) = tokio::join!(device, rest.invoke(target, &call));
        let expected =
            json!({ "status": 201, "payload": ["reboot", { "deep": { "er": [null] } }] });
        match (answered, response) {
            (Ok(_), Ok(response)) => {
                self.note("direct method", contains(&json!(response), &expected))
            }
            (Ok(_), Err(error)) => self.note("direct method", Err(error.to_string())),
            (Err(why), _) => self.missing("direct method", why),
        }
    }

    async fn messages(&mut self) -> Result<(), CommandError> {
        for (name, command) in [
            ("cloud-to-device: complete", "complete"),
            ("cloud-to-device: reject", "reject"),
            ("cloud-to-device: abandon", "abandon"),
        ] {
            let message = OutgoingMessage {
                system: vec![("iothub-messageid", command.to_owned())],
                properties: vec![("level".into(), "7".into())],
                body: command.as_bytes().to_vec().into(),
            };
            self.rest.send_c2d(self.id, message).await?;
            let settled = self.settle(command).await;
            match settled {
                Ok(effect) => {
                    let removed = self
                        .until(
                            "cloudToDeviceMessageCount",
                            |device| device.cloud_to_device_message_count,
                            0,
                        )
                        .await;
                    self.note(name, effect.and(removed));
                }
                Err(why) => self.missing(name, why),
            }
        }
        Ok(())
    }

    /// Receives and settles a message. An error means that the adapter refused it, and an inner one a deviation.
    async fn settle(&mut self, command: &str) -> Result<Result<(), String>, String> {
        let event = self.program.event("message").await?;
        let (number, text) = event.split_once(' ').unwrap_or((&event, ""));
        let effect = if text.starts_with('?') && text.contains("level=7") && text.ends_with(command)
        {
            Ok(())
        } else {
            Err(format!("received {text:?}"))
        };
        self.program.ask(&format!("{command} {number}")).await?;
        if command == "abandon" {
            let again = self.program.event("message").await?;
            let number = again.split_once(' ').map_or(&*again, |(number, _)| number);
            self.program.ask(&format!("complete {number}")).await?;
        }
        Ok(effect)
    }

    /// A new connection replaces the old one, and the hub notices when it is lost.
    async fn reconnects(&mut self, key: &str, command: &[String]) -> Result<(), CommandError> {
        let mut newer = Program::start(command)?;
        let attached = newer.ask(format!("attach {} {key}", self.id).trim_end()).await;
        match attached {
            Ok(_) => {
                let sent = newer.ask("send again").await.map(drop);
                self.note("a new connection replaces the old one", sent);
            }
            Err(why) => self.missing("a new connection replaces the old one", why),
        }
        drop(newer);
        self.program = Program::start(command)?;
        let disconnected = self.until_state(ConnectionState::Disconnected).await;
        self.note("disconnect", disconnected);
        Ok(())
    }

    async fn until_state(&self, expected: ConnectionState) -> Result<(), String> {
        self.until("connectionState", |device| device.connection_state, expected).await
    }

    /// Waits until a member of the device's identity has this value.
    async fn until<T: PartialEq + std::fmt::Debug>(
        &self,
        member: &str,
        read: fn(Device) -> T,
        expected: T,
    ) -> Result<(), String> {
        let give_up = Instant::now() + EFFECT_TIMEOUT;
        loop {
            let found = read(self.rest.device(self.id).await.map_err(|error| error.to_string())?);
            if found == expected {
                return Ok(());
            }
            if give_up <= Instant::now() {
                return Err(format!("{member} is {found:?}, expected {expected:?}"));
            }
            sleep(POLL_EVERY).await;
        }
    }
}

fn parse(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| format!("{text:?} is not JSON: {error}"))
}

/// Checks that `found` has all members of `expected`.
fn contains(found: &Value, expected: &Value) -> Result<(), String> {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            expected.iter().try_for_each(|(name, value)| {
                contains(found.get(name).unwrap_or(&Value::Null), value)
                    .map_err(|why| format!("{name}: {why}"))
            })
        }
        _ if found == expected => Ok(()),
        _ => Err(format!("found {found}, expected {expected}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_different_members_are_deviations() {
        let found = json!({ "a": 1, "b": { "c": 2, "d": 3 } });
        assert_eq!(contains(&found, &json!({ "b": { "c": 2 } })), Ok(()));
        let check = |expected: Value, why: &str| {
            assert_eq!(contains(&found, &expected), Err(why.to_owned()));
        };
        check(json!({ "b": { "c": 1 } }), "b: c: found 2, expected 1");
        check(json!({ "e": 1 }), "e: found null, expected 1");
    }
}
