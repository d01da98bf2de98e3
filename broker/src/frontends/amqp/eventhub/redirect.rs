//! The error that redirects clients to the event hub if they know only the host name of the hub (service-protocols.md
//! 4.9).

use ironhub_wire::amqp::{Error, Map, Text, Value, condition};

/// Redirects to `path`, which begins with the name of the event hub, on `host`.
pub(crate) fn redirect(host: &str, port: u16, path: &str) -> Error {
    let address = format!("amqps://{host}:{port}/{path}");
    let info = Map::default()
        .with("hostname", Value::String(Text::from(host)))
        .with("network-host", Value::String(Text::from(host)))
        .with("port", Value::Int(port.into()))
        .with("address", Value::String(Text::from(address.as_str())));
    Error::new(condition::REDIRECT, format!("the event hub is at {address}")).with_info(info)
}
