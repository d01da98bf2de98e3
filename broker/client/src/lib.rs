//! Client of the public endpoints of a hub, for the command line and for tests. It does not depend on the server side, so
//! any other program with the same connection string can send the same requests.
//!
//! [`connection_string`] contains the address of a hub and the credentials, [`tls`] connects, [`sas`] signs tokens, and
//! [`rest`] sends requests. [`identities`], [`twins`], [`queries`], [`messages`], [`jobs`], [`transfers`], [`certificates`],
//! [`configurations`], [`routing`] and [`hub`] are the operations of back ends, and [`cluster`] those of administrators. [`blobs`] reads and writes the hub's own
//! storage. [`device_http`] is the HTTPS endpoint for devices, and [`websocket`] carries MQTT and AMQP over the HTTPS port.
//! [`amqp`] is the AMQP client, and [`admin`] reads from the admin listener of a node. All HTTP requests, also those of
//! the hub itself, use [`http`].
//!
//! Two modules need files of the hub and therefore its machine: [`storage_key`] signs URLs of the hub's storage, and
//! [`atomic_file`] replaces files such as its key.

pub mod admin;
pub mod amqp;
pub mod atomic_file;
pub mod backups;
pub mod blobs;
pub mod certificates;
pub mod cluster;
pub mod configurations;
pub mod connection_string;
pub mod console;
pub mod container_name;
pub mod device_http;
mod diagnostics;
pub mod error;
mod fleet;
pub mod http;
pub mod hub;
pub mod identities;
mod inspection;
pub mod jobs;
mod kafka_groups;
pub mod messages;
pub mod percent;
pub mod provisioning;
pub mod queries;
pub mod rest;
mod retry;
pub mod routing;
pub mod sas;
pub mod storage_key;
pub mod tls;
mod topics;
pub mod transfers;
pub mod twins;
pub mod websocket;

pub use connection_string::{
    DeviceConnectionString, EventHubConnectionString, ServiceConnectionString,
};
pub use device_http::DeviceHttp;
pub use error::ClientError;
pub use inspection::MessageFilter;
pub use messages::{FeedbackBatch, OutgoingMessage};
pub use queries::ResultPage;
pub use rest::RestClient;
pub use retry::retry;
pub use routing::RoutingList;
pub use tls::{Address, Stream, Trust};
pub use topics::AccountFields;
pub use twins::{MethodRequest, Target};
