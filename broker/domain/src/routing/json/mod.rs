//! The JSON form of a routing document. The names are those of Azure's resource manager (`properties.routing` of an IoT
//! hub), except for `webhooks` and `postgresTables`.
//!
//! ```json
//! {"routes": [{"name", "source", "condition", "endpointNames": [], "isEnabled"}],
//!  "fallbackRoute": {"name": "$fallback", "source": "DeviceMessages", "condition": "true", "endpointNames": ["events"],
//!                    "isEnabled"},
//!  "endpoints": {
//!    "eventHubs": [{"name"}],
//!    "storageContainers": [{"name", "containerName" or "containerUri", "fileNameFormat", "batchFrequencyInSeconds",
//!                           "maxChunkSizeInBytes", "encoding": "Avro" or "JSON"}],
//!    "postgresTables": [{"name", "url", "password", "table", "createTable", "bodyFormat", "deadLetterEndpointName"}],
//!    "webhooks": [{"name", "url", "secret", "headers": {}, "timeoutInSeconds", "maxDeliveryCount",
//!                  "retryDelayInSeconds", "maxRetryDelayInSeconds", "deadLetterEndpointName"}]},
//!  "enrichments": [{"key", "value", "endpointNames": []}]}
//! ```
//!
//! Names are case-insensitive, unknown members are refused, and null means absent. `endpoints` may also be one array.
//! Then each endpoint has the name of its list, without the s, as `type`.

pub(super) mod read;
pub(super) mod write;

/// The value of secrets in a masked document. If a client sends it back, the stored secret stays unchanged: see
/// [`Routing::keep_secrets`](super::Routing::keep_secrets).
pub const MASKED: &str = "****";
