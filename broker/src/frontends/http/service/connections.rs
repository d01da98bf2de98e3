//! The connections of devices and modules [choice: Azure IoT Hub shows only whether a device is connected].

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ironhub_api::replies::MissingNode;
use ironhub_api::replies::identities::{Connection, ConnectionPage, DisconnectResult};
use ironhub_api::requests::connections::{
    ConnectionView, Disconnect, GetConnections, ListConnections,
};
use ironhub_domain::console::Role;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::limits::DEVICE_LIST_MAX;

use super::devices::top;
use super::inspection::read;
use super::request::{parameter, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::list_position::ListPosition;
use crate::frontends::http::operation::{
    Call, Device, Json, OBJECT, Operation, Path, Policy, READ, Subject, WRITE,
};

/// A search for an address asks the actors of all devices. Its page ends after this time, even if it is empty.
const SEARCH_TIME: Duration = Duration::from_secs(1);

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["connections"],
        "list_connections",
        Policy(READ, Path("connections")),
        |call| Box::pin(list(call)),
    )
    .role(Role::Viewer)
    .doc("List the connections of devices and modules, page by page", &[(200, Json("Connections"))])
    .query(&[("address", "Text"), ("top", "Top"), ("continuation", "Text")]),
    Operation::new(
        "GET",
        &["devices/{}/connections"],
        "get_connections",
        Policy(READ, Device("/connections")),
        |call| Box::pin(get(call)),
    )
    .role(Role::Viewer)
    .doc("Get the connections of a device and its modules", &[(200, Json("Connections"))]),
    Operation::new(
        "POST",
        &["devices/{}/disconnect", "devices/{}/modules/{}/disconnect"],
        "disconnect",
        Policy(WRITE, Device("/disconnect")),
        |call| Box::pin(disconnect(call)),
    )
    .role(Role::Operator)
    .doc("Close the connection of a device or module, which may connect again", OBJECT)
    .changes(Subject::Device, "Closed the connection of {}"),
];

/// Reads one partition after the other, until the page is full.
async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let top = top(call.head.uri.query().unwrap_or_default())?;
    let token = parameter(call.head, "continuation");
    let address = read(&call, "address", "an IP address", |text| text.parse::<IpAddr>().ok())?;
    let is_wanted = |view: &&ConnectionView| {
        address.is_none_or(|wanted| {
            view.client
                .is_some_and(|client| client.address.ip().to_canonical() == wanted.to_canonical())
        })
    };
    let start = Instant::now();
    let page = router.repeat_after_split(|| async {
        let mut at = ListPosition::parse(token.as_deref(), true, router)?;
        let mut connections = Vec::new();
        let mut unreachable = BTreeSet::new();
        while at.has_more()
            && connections.len() < top
            && (address.is_none() || start.elapsed() < SEARCH_TIME)
        {
            let after = at.after.as_deref().map(DeviceId::new).transpose()?;
            let page = router
                .call(ListConnections {
                    partition: at.partition,
                    after,
                    max: address.map_or(top - connections.len(), |_| DEVICE_LIST_MAX),
                })
                .await?;
            connections.extend(page.connections.iter().filter(is_wanted).map(describe));
            unreachable.extend(page.unreachable);
            at.advance(page.last.as_ref().map(ToString::to_string));
        }
        let missing = |node| MissingNode { node, reason: "it is not connected".into() };
        let missing_nodes = unreachable.into_iter().map(missing).collect();
        Ok(ConnectionPage { connections, missing_nodes, continuation: at.to_token() })
    });
    typed_reply(&page.await?)
}

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let device = call.identity()?.device;
    let connections = call.context.router.call(GetConnections { device }).await?;
    let connections: Vec<_> = connections.iter().map(describe).collect();
    typed_reply(&serde_json::json!({ "connections": connections }))
}

async fn disconnect(call: Call<'_>) -> Result<Reply, HttpError> {
    let identity = call.identity()?;
    let was_connected = call.context.router.call(Disconnect { identity }).await?;
    typed_reply(&DisconnectResult { was_connected })
}

fn describe(ConnectionView { identity, client, since, node }: &ConnectionView) -> Connection {
    Connection {
        device_id: identity.device.to_string(),
        module_id: identity.module.as_ref().map(ToString::to_string),
        address: client.map(|client| client.address.ip().to_canonical().to_string()),
        port: client.map(|client| client.address.port()),
        protocol: client.map(|client| client.protocol.label().into()),
        connected_time: *since,
        node: *node,
    }
}
