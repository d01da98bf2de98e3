//! `/consumerGroups` and `/consumerGroups/{name}`: consumer groups (service-protocols.md 4.10) [choice: Azure IoT Hub
//! offers this only in its management API, whose paths and JSON are also accepted].

use ironhub_api::replies::management::{
    ConsumerGroupProperties, ConsumerGroupResource, ResourceList,
};
use ironhub_api::requests::hub::{DeleteConsumerGroup, ListConsumerGroups, PutConsumerGroup};
use ironhub_domain::console::Role;
use ironhub_domain::partition::ConsumerGroup;

use super::request::{no_content, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, OBJECT, OWNER, Operation, Path, Policy, SERVICE, Subject,
};
use crate::router::Router;

const LIST: &[&str] = &[
    "consumerGroups",
    "subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/eventHubEndpoints/{}/ConsumerGroups",
];
const ONE: &[&str] = &[
    "consumerGroups/{}",
    "subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/eventHubEndpoints/{}/ConsumerGroups/{}",
];

const READER: Access = Policy(SERVICE, Path("consumerGroups"));
const WRITER: Access = Policy(OWNER, Path("consumerGroups"));

/// The operations on consumer groups. Reading requires the permission to read events, and changes require all permissions.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", LIST, "list_consumer_groups", READER, |call| Box::pin(list(call)))
        .role(Role::Owner)
        .doc("List consumer groups", OBJECT),
    Operation::new("GET", ONE, "get_consumer_group", READER, |call| Box::pin(get(call)))
        .doc("Get a consumer group", OBJECT),
    Operation::new("PUT", ONE, "put_consumer_group", WRITER, |call| Box::pin(put(call)))
        .role(Role::Owner)
        .doc("Create a consumer group", OBJECT)
        .changes(Subject::Hub, "Created the consumer group {}"),
    Operation::new("DELETE", ONE, "delete_consumer_group", WRITER, |call| Box::pin(delete(call)))
        .role(Role::Owner)
        .doc("Delete a consumer group and detach its receivers", DONE)
        .changes(Subject::Hub, "Deleted the consumer group {}"),
];

/// The path of the request, which is the id of the group or the start of the ids.
fn path<'a>(call: &Call<'a>) -> &'a str {
    call.head.uri.path().trim_end_matches('/')
}

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let groups = call.context.router.call(ListConsumerGroups {}).await?;
    let path = path(&call);
    let value =
        groups.iter().map(|group| write(&format!("{path}/{}", group.name), group)).collect();
    typed_reply(&ResourceList { value })
}

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let hub = &call.context.router;
    typed_reply(&write(path(&call), &find(hub, call.name()).await?))
}

/// The body is ignored, because a group has only a name.
async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let hub = &call.context.router;
    let group = hub.call(PutConsumerGroup { name: call.name().to_owned() }).await?;
    typed_reply(&write(path(&call), &group))
}

async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let hub = &call.context.router;
    find(hub, call.name()).await?;
    hub.call(DeleteConsumerGroup { name: call.name().to_owned() }).await?;
    Ok(no_content())
}

pub(super) async fn find(hub: &Router, name: &str) -> Result<ConsumerGroup, HttpError> {
    let groups = hub.call(ListConsumerGroups {}).await?;
    let found = groups.into_iter().find(|group| group.is_named(name));
    found.ok_or_else(|| HttpError::not_found("consumer group", name))
}

fn write(id: &str, group: &ConsumerGroup) -> ConsumerGroupResource {
    let name = group.name.clone();
    ConsumerGroupResource {
        id: id.into(),
        name: name.clone(),
        kind: "Microsoft.Devices/IotHubs/EventHubEndpoints/ConsumerGroups".into(),
        etag: None,
        properties: ConsumerGroupProperties { name, created: group.created.registry_time() },
    }
}
