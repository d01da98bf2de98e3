//! Message routing and enrichments (service-protocols.md 4.10, 4.11).
//!
//! A [`Routing`] is the JSON document with routes, endpoints, enrichments and the fallback route. It is compiled to a
//! [`RoutingTable`], which determines the endpoints and enrichments of each message.

mod blob_name;
mod body;
mod condition;
pub mod dead_letter;
mod endpoint;
mod explain;
mod json;
mod part;
mod postgres;
mod route;
mod source;
mod table;
mod test_routes;
#[cfg(test)]
mod tests;
mod validate;
mod view;

pub use blob_name::BlobNameFormat;
pub use body::parse as json_body;
pub use endpoint::{ContainerLocation, Encoding, Endpoint, EndpointKind, Storage, Webhook};
pub use explain::{ExplainedPart, ExplainedRoute, PartResult};
pub use json::MASKED;
pub use json::write::{MatchingRoutes, RouteTestResult, RouteView, RoutingView};
pub use part::Part;
pub use postgres::{BodyFormat, DatabaseUrl, Postgres, SslMode};
pub use route::{Enrichment, Fallback, Route, Routing};

pub use table::{Destination, Destinations, RoutingTable};
pub use test_routes::{TestAllRoutes, TestRoute};
pub use view::MessageView;
