//! Route tests: whether a message would match the routes of the hub, or a new route. Requests and responses are those
//! of Azure's resource manager (`routing/routes/$testall` and `$testnew`).

use serde_json::{Value, json};

use super::json::read::{parse_body, read_route};
use super::json::write::{
    CompilationError, MatchingRoute, MatchingRoutes, RouteTestDetails, RouteTestResult,
    TextPosition, TextRange,
};
use super::route::Route;
use super::table::{Destination, RoutingTable};
use super::view::MessageView;
use crate::HubError;
use crate::event::{AppProperty, D2cMessage, MessageSource};
use crate::json::ValueFields;
use crate::query::{Condition, Datum, Dialect, QueryError};
use crate::time::UnixMs;

/// A test of all routes with a message and a twin.
#[derive(Debug)]
pub struct TestAllRoutes {
    source: MessageSource,
    message: D2cMessage,
    twin: Value,
}

/// A test of a single route, which does not have to exist in the hub.
#[derive(Debug)]
pub struct TestRoute {
    route: Route,
    trial: TestAllRoutes,
}

impl TestAllRoutes {
    /// Parses the request body: `routingSource` (default: DeviceMessages), `message` and `twin`.
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        let body = parse_body(body)?;
        let fields = ValueFields::of("request", &body)?;
        fields.allow_only(&["routingSource", "message", "twin"])?;
        let source = match fields.text("routingSource")? {
            None => MessageSource::Telemetry,
            Some(name) => match MessageSource::of_route(&name) {
                Some(source) => source,
                None => return fields.refuse("routingSource", "is not a valid route source"),
            },
        };
        Self::of(source, &fields)
    }

    fn of(source: MessageSource, fields: &ValueFields<'_>) -> Result<Self, HubError> {
        let message = match fields.value("message") {
            Some(message) => read_message(&ValueFields::of("message", message)?)?,
            None => D2cMessage::default(),
        };
        let twin = fields.object("twin")?.cloned().unwrap_or_default();
        Ok(Self { source, message, twin: twin.into() })
    }

    /// The response: the enabled routes that match the message, or the fallback route.
    pub fn run(&self, table: &RoutingTable, now: UnixMs) -> Value {
        let view = self.view(now);
        let routes = table.matches(self.source, &view).map(|place| &table.routing().routes[place]);
        let mut routes: Vec<_> = routes.map(Route::view).collect();
        if routes.is_empty()
            && table.destinations(self.source, &view).contains(Destination::BuiltIn)
        {
            routes.push(table.routing().fallback.view());
        }
        let routes = routes.into_iter().map(|properties| MatchingRoute { properties });
        json!(MatchingRoutes { routes: routes.collect() })
    }

    /// The response with the result of each route; see [`RoutingTable::explain`].
    pub fn explain(&self, table: &RoutingTable, now: UnixMs) -> Value {
        json!({ "routes": table.explain(self.source, &self.view(now)) })
    }

    fn view(&self, now: UnixMs) -> MessageView<'_> {
        MessageView::new(&self.message, None, now, Some(&self.twin))
    }
}

impl TestRoute {
    /// Parses the request body: `route`, `message` and `twin`.
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        let body = parse_body(body)?;
        let fields = ValueFields::of("request", &body)?;
        fields.allow_only(&["route", "routingSource", "message", "twin"])?;
        let Some(route) = fields.value("route") else {
            return fields.refuse("route", "is required");
        };
        let route = read_route(route)?;
        Ok(Self { trial: TestAllRoutes::of(route.source, &fields)?, route })
    }

    /// The response: whether the message meets the condition, or the error in the condition.
    pub fn run(&self, now: UnixMs) -> Value {
        let text = match self.route.condition.trim() {
            "" => "true",
            _ => &self.route.condition,
        };
        let (result, compilation_errors) = match Condition::parse(text, Dialect::Routing) {
            Ok(condition) => {
                let view = self.trial.view(now);
                let result = match condition.expression().evaluate(&view) {
                    None | Some(Datum::Null) => "undefined",
                    Some(Datum::Bool(true)) => "true",
                    Some(_) => "false",
                };
                (result, Vec::new())
            }
            Err(error) => ("undefined", vec![locate_error(text, &error)]),
        };
        json!(RouteTestResult {
            result: result.into(),
            details: RouteTestDetails { compilation_errors }
        })
    }
}

fn read_message(fields: &ValueFields<'_>) -> Result<D2cMessage, HubError> {
    fields.allow_only(&["body", "appProperties", "systemProperties"])?;
    let body = fields.text("body")?.unwrap_or_default();
    let mut message = D2cMessage { body: body.into(), ..D2cMessage::default() };
    for (name, text) in fields.text_map("systemProperties")? {
        let system = &mut message.system;
        let place = match name.to_ascii_lowercase().as_str() {
            "messageid" => &mut system.message_id,
            "correlationid" => &mut system.correlation_id,
            "userid" => &mut system.user_id,
            "to" => &mut system.to,
            "contenttype" => &mut system.content_type,
            "contentencoding" => &mut system.content_encoding,
            "dt-subject" => &mut system.component_name,
            "creation-time-utc" => &mut system.creation_time,
            // Values that the hub normally sets. Conditions find them as application properties.
            _ => {
                let name = format!("${name}");
                let value = Some(text);
                message.properties.push(AppProperty { name, value });
                continue;
            }
        };
        *place = Some(text);
    }
    for (name, text) in fields.text_map("appProperties")? {
        message.properties.push(AppProperty { name, value: Some(text) });
    }
    Ok(message)
}

/// The error of a condition with its line and column, both from 1.
fn locate_error(text: &str, error: &QueryError) -> CompilationError {
    let before: String = text.chars().take(error.position - 1).collect();
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    let start = TextPosition { line, column };
    let location = TextRange { start, end: start };
    CompilationError { message: error.cause.to_string(), severity: "error".into(), location }
}
