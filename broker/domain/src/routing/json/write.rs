//! The JSON of routing documents and of route tests. The hub writes these types, and the command line reads them.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::MASKED;
use crate::event::MessageSource;
use crate::routing::route::{BUILT_IN, FALLBACK};
use crate::routing::{
    ContainerLocation, Endpoint, EndpointKind, Enrichment, Fallback, Postgres, Route, Routing,
    Storage, Webhook,
};

/// The reply of `/routing`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RoutingView {
    pub routes: Vec<RouteView>,
    pub endpoints: EndpointLists,
    pub enrichments: Vec<Enrichment>,
    pub fallback_route: RouteView,
}

/// A route, or the fallback route.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteView {
    pub name: String,
    pub source: String,
    pub condition: String,
    pub endpoint_names: Vec<String>,
    pub is_enabled: bool,
}

/// The endpoints by their type. Unlike a single [`Endpoint`], they have no member `type`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointLists {
    pub event_hubs: Vec<Named<()>>,
    pub storage_containers: Vec<Named<Storage>>,
    pub webhooks: Vec<Named<Webhook>>,
    /// Omitted if empty, because version 0.1 refuses it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub postgres_tables: Vec<Named<Postgres>>,
}

/// An element of [`EndpointLists`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Named<T> {
    pub name: String,
    #[serde(flatten)]
    pub settings: T,
}

/// The reply of `/routing/testall`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MatchingRoutes {
    pub routes: Vec<MatchingRoute>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MatchingRoute {
    pub properties: RouteView,
}

/// The reply of `/routing/testnew`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteTestResult {
    /// `true`, `false` or `undefined`.
    pub result: String,
    pub details: RouteTestDetails,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteTestDetails {
    pub compilation_errors: Vec<CompilationError>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CompilationError {
    pub message: String,
    pub severity: String,
    pub location: TextRange,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TextRange {
    pub start: TextPosition,
    pub end: TextPosition,
}

/// Both numbers start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct TextPosition {
    pub line: usize,
    pub column: usize,
}

impl Routing {
    /// The document with its secrets, for storage.
    pub fn to_json(&self) -> Value {
        self.write(Endpoint::clone)
    }

    /// The document for services. Secrets and SAS are replaced with [`MASKED`].
    pub fn to_json_masked(&self) -> Value {
        self.write(Endpoint::masked)
    }

    fn write(&self, show: fn(&Endpoint) -> Endpoint) -> Value {
        let mut lists = EndpointLists::default();
        for Endpoint { name, kind } in self.endpoints.iter().map(show) {
            match kind {
                EndpointKind::EventLog => lists.event_hubs.push(Named { name, settings: () }),
                EndpointKind::Storage(settings) => {
                    lists.storage_containers.push(Named { name, settings })
                }
                EndpointKind::Webhook(settings) => lists.webhooks.push(Named { name, settings }),
                EndpointKind::Postgres(settings) => {
                    lists.postgres_tables.push(Named { name, settings })
                }
            }
        }
        json!(RoutingView {
            routes: self.routes.iter().map(Route::view).collect(),
            endpoints: lists,
            enrichments: self.enrichments.clone(),
            fallback_route: self.fallback.view(),
        })
    }
}

impl Route {
    /// An empty condition becomes `true`, which is equivalent.
    pub(in crate::routing) fn view(&self) -> RouteView {
        RouteView {
            name: self.name.clone(),
            source: self.source.route_name().into(),
            condition: if self.condition.is_empty() { "true" } else { &self.condition }.into(),
            endpoint_names: self.endpoints.clone(),
            is_enabled: self.enabled,
        }
    }
}

impl Fallback {
    pub(in crate::routing) fn view(self) -> RouteView {
        RouteView {
            name: FALLBACK.into(),
            source: MessageSource::Telemetry.route_name().into(),
            condition: "true".into(),
            endpoint_names: vec![BUILT_IN.into()],
            is_enabled: self.enabled,
        }
    }
}

impl Endpoint {
    pub(in crate::routing) fn masked(&self) -> Self {
        let mut endpoint = self.clone();
        match &mut endpoint.kind {
            EndpointKind::Webhook(Webhook { url, secret, headers, .. }) => {
                *url = masked_uri(url);
                headers.values_mut().chain([secret]).for_each(|secret| *secret = MASKED.into());
            }
            EndpointKind::Storage(Storage { container: ContainerLocation::Uri(uri), .. }) => {
                *uri = masked_uri(uri);
            }
            EndpointKind::Postgres(Postgres { password: Some(password), .. }) => {
                *password = MASKED.into()
            }
            EndpointKind::Storage(_) | EndpointKind::Postgres(_) | EndpointKind::EventLog => {}
        }
        endpoint
    }
}

/// A URI without its query, which may contain a SAS or a token.
pub(in crate::routing) fn masked_uri(uri: &str) -> String {
    match uri.split_once('?') {
        Some((place, _)) => format!("{place}?{MASKED}"),
        None => uri.to_owned(),
    }
}
