//! Routes, endpoints and enrichments over HTTPS.

use hyper::Method;
use ironhub_api::replies::status::HealthReport;
use ironhub_domain::routing::{Endpoint, MatchingRoutes, RouteTestResult, RouteView, RoutingView};
use serde_json::{Value, json};

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

/// Lists in the routing document whose elements can be changed separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutingList {
    /// `routes`
    Routes,
    /// `endpoints`
    Endpoints,
}

impl RestClient {
    /// Returns the routing document, with masked secrets.
    pub async fn routing(&self) -> Result<RoutingView, ClientError> {
        self.fetch(Call::new(Method::GET, "/routing")).await
    }

    /// The same for editing: with the members that this version does not know.
    pub async fn routing_json(&self) -> Result<Value, ClientError> {
        self.fetch(Call::new(Method::GET, "/routing")).await
    }

    /// Replaces the routing document, and returns the new one.
    pub async fn put_routing(&self, document: &Value) -> Result<RoutingView, ClientError> {
        self.fetch(Call::new(Method::PUT, "/routing").json(document)).await
    }

    /// Returns a route, which can be `$fallback`.
    pub async fn route(&self, name: &str) -> Result<RouteView, ClientError> {
        self.fetch(Call::new(Method::GET, path(RoutingList::Routes, name))).await
    }

    /// Creates or replaces a route, and returns it.
    pub async fn put_route(&self, route: &RouteView) -> Result<RouteView, ClientError> {
        self.fetch(
            Call::new(Method::PUT, path(RoutingList::Routes, &route.name)).json(&json!(route)),
        )
        .await
    }

    /// Returns an endpoint, with masked secrets.
    pub async fn endpoint(&self, name: &str) -> Result<Endpoint, ClientError> {
        self.fetch(Call::new(Method::GET, path(RoutingList::Endpoints, name))).await
    }

    /// Creates or replaces an endpoint, and returns it.
    pub async fn put_endpoint(&self, name: &str, body: &Value) -> Result<Endpoint, ClientError> {
        self.fetch(Call::new(Method::PUT, path(RoutingList::Endpoints, name)).json(body)).await
    }

    /// Deletes a route or endpoint. Returns whether it existed.
    pub async fn delete_routing_part(
        &self,
        list: RoutingList,
        name: &str,
    ) -> Result<bool, ClientError> {
        match self.call(Call::new(Method::DELETE, path(list, name))).await {
            Ok(_) => Ok(true),
            Err(ClientError::Refused { status: 404, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the delivery status of an endpoint.
    pub async fn endpoint_health(&self, name: &str) -> Result<HealthReport, ClientError> {
        let path = format!("{}/health", path(RoutingList::Endpoints, name));
        self.fetch(Call::new(Method::GET, path)).await
    }

    /// Returns the routes that a message matches.
    pub async fn test_routes(&self, trial: &Value) -> Result<MatchingRoutes, ClientError> {
        self.fetch(Call::new(Method::POST, "/routing/testall").json(trial)).await
    }

    /// Tests a message against the `route` in the request.
    pub async fn test_route(&self, trial: &Value) -> Result<RouteTestResult, ClientError> {
        self.fetch(Call::new(Method::POST, "/routing/testnew").json(trial)).await
    }
}

fn path(list: RoutingList, name: &str) -> String {
    let list = match list {
        RoutingList::Routes => "routes",
        RoutingList::Endpoints => "endpoints",
    };
    format!("/routing/{list}/{}", encode(name))
}
