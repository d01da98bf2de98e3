//! The error that redirects clients to the event hub if they know only the host name of the hub (service-protocols.md
//! 4.9).

use ironhub_wire::amqp::{Error, Map, Text, Value, condition};

/// Redirects to `path`, which begins with the name of the event hub, on `host`.
pub(crate) fn redirect(host: &str, port: u16, path: &str) -> Error {
    let text = |text: &str| Value::String(Text::from(text));
    let address = format!("amqps://{host}:{port}/{path}");
    let info = Map::default()
        .with("hostname", text(host))
        .with("network-host", text(host))
        .with("port", Value::Int(port.into()))
        .with("address", text(&address));
    Error::new(condition::REDIRECT, format!("the event hub is at {address}")).with_info(info)
}
