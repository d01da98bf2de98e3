//! Routes, endpoints and enrichments over HTTPS.

use hyper::Method;
use ironhub_api::replies::status::HealthReport;
use serde_json::Value;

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
    /// Returns the routing document, with masked secrets, and its ETag.
    pub async fn routing(&self) -> Result<(Value, String), ClientError> {
        let response = self.call(Call::new(Method::GET, "/routing")).await?;
        Ok((response.json, response.etag))
    }

    /// Replaces the routing document, and returns the new one.
    pub async fn put_routing(&self, document: &Value) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::PUT, "/routing").json(document)).await?.json)
    }

    /// Returns a route or endpoint.
    pub async fn routing_part(&self, list: RoutingList, name: &str) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::GET, path(list, name))).await?.json)
    }

    /// Creates or replaces a route or endpoint, and returns it.
    pub async fn put_routing_part(
        &self,
        list: RoutingList,
        name: &str,
        part: &Value,
    ) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::PUT, path(list, name)).json(part)).await?.json)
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

    /// Returns the routes that a message matches. If the body contains a `route`, the hub tests only this route.
    pub async fn try_routes(&self, trial: &Value) -> Result<Value, ClientError> {
        let path = match trial.get("route") {
            Some(_) => "/routing/testnew",
            None => "/routing/testall",
        };
        Ok(self.call(Call::new(Method::POST, path).json(trial)).await?.json)
    }
}

fn path(list: RoutingList, name: &str) -> String {
    let list = match list {
        RoutingList::Routes => "routes",
        RoutingList::Endpoints => "endpoints",
    };
    format!("/routing/{list}/{}", encode(name))
}
