//! Routes, endpoints and enrichments over HTTPS.

use std::time::Duration;

use hyper::Method;
use ironhub_api::replies::status::{DiscardedLetters, EndpointTest, HealthReport, Redelivery};
use ironhub_domain::limits::WEBHOOK_TIMEOUT_SECONDS;
use ironhub_domain::routing::{Endpoint, MatchingRoutes, RouteTestResult, RouteView, RoutingView};
use ironhub_domain::time::UnixMs;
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

    /// Changes an endpoint with a JSON merge patch, and returns it.
    pub async fn patch_endpoint(&self, name: &str, patch: &Value) -> Result<Endpoint, ClientError> {
        self.fetch(Call::new(Method::PATCH, path(RoutingList::Endpoints, name)).json(patch)).await
    }

    /// `action` is `pause`, `resume` or `retry`.
    pub async fn control_endpoint(&self, name: &str, action: &str) -> Result<(), ClientError> {
        self.call(endpoint_action(name, action)).await.map(drop)
    }

    /// Tests an endpoint as it would be after a patch.
    pub async fn test_endpoint(
        &self,
        name: &str,
        patch: &Value,
    ) -> Result<EndpointTest, ClientError> {
        let mut call = endpoint_action(name, "test").json(patch);
        call.wait_time = Duration::from_secs(*WEBHOOK_TIMEOUT_SECONDS.end());
        self.fetch(call).await
    }

    /// Sends dead letters again. `before` is this member of the previous reply.
    pub async fn redeliver(
        &self,
        name: &str,
        before: Option<UnixMs>,
    ) -> Result<Redelivery, ClientError> {
        self.fetch(
            endpoint_action(name, "redeliver").parameter("before", before.map(UnixMs::iso8601)),
        )
        .await
    }

    /// Gives up the unsent dead letters of an endpoint.
    pub async fn discard_dead_letters(&self, name: &str) -> Result<DiscardedLetters, ClientError> {
        self.fetch(endpoint_action(name, "discard")).await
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

fn endpoint_action(name: &str, action: &str) -> Call {
    Call::new(Method::POST, format!("{}/{action}", path(RoutingList::Endpoints, name)))
}
