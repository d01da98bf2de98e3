//! Explains why a message matches each route, or does not.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Destination, MessageView, Route, RouteView, RoutingTable};
use crate::error::truncate;
use crate::event::MessageSource;
use crate::query::{Condition, Datum, Dialect, Row, Step};

/// Maximum length of a value of the message in an explanation, in characters.
const VALUE_CHARS_MAX: usize = 200;

/// A route with its result for a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExplainedRoute {
    #[serde(flatten)]
    pub route: RouteView,
    pub matches: bool,
    pub parts: Vec<ExplainedPart>,
}

/// A part of a condition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExplainedPart {
    /// `AND` or `OR`; empty for the first part.
    pub operator: String,
    pub text: String,
    /// `None` if the part is not a valid condition by itself.
    #[serde(flatten)]
    pub outcome: Option<PartResult>,
}

/// The result of a part of a condition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartResult {
    /// `None` means undefined.
    pub result: Option<bool>,
    /// The values that the part has read, by path, if the message has them. They are JSON text, so that "5" and 5 differ.
    pub values: BTreeMap<String, Option<String>>,
    pub hint: Option<String>,
}

impl RoutingTable {
    /// Returns the routes of a source, and for device messages the fallback route.
    pub fn explain(&self, source: MessageSource, message: &MessageView<'_>) -> Vec<ExplainedRoute> {
        let matches: Vec<usize> = self.matches(source, message).collect();
        let routes = self.routing().routes.iter().enumerate();
        let mut explained: Vec<_> = routes
            .filter(|(_, route)| route.source == source)
            .map(|(index, route)| explain_route(route, matches.contains(&index), message))
            .collect();
        if source == MessageSource::Telemetry {
            let is_stored = self.destinations(source, message).contains(Destination::BuiltIn);
            let route = self.routing().fallback.view();
            let matches = matches.is_empty() && is_stored;
            explained.push(ExplainedRoute { route, matches, parts: Vec::new() });
        }
        explained
    }
}

fn explain_route(route: &Route, matches: bool, message: &MessageView<'_>) -> ExplainedRoute {
    let route = route.view();
    let parts = Condition::split(&route.condition).into_iter().map(|(operator, text)| {
        ExplainedPart { operator: operator.into(), outcome: evaluate_part(&text, message), text }
    });
    ExplainedRoute { parts: parts.collect(), matches, route }
}

fn evaluate_part(text: &str, message: &MessageView<'_>) -> Option<PartResult> {
    let condition = Condition::parse(text, Dialect::Routing).ok()?;
    let expression = condition.expression();
    let result = match expression.evaluate(message) {
        Some(Datum::Bool(result)) => Some(result),
        _ => None,
    };
    let mut values = BTreeMap::new();
    expression.visit_paths(&mut |path| {
        let value = message.value(&path.steps).map(|value| value.into_value().to_string());
        let value = value.as_deref().map(|text| truncate(text, VALUE_CHARS_MAX));
        values.insert(write_path(&path.steps), value);
    });
    let hint = (expression.reads("$body") && message.json_body().is_none()).then_some(
        "routes read the body only if it is JSON, with the content type application/json and the encoding utf-8",
    );
    Some(PartResult { result, values, hint: hint.map(Into::into) })
}

fn write_path(steps: &[Step]) -> String {
    let steps = steps.iter().map(|step| match step {
        Step::Name(name) => format!(".{name}"),
        Step::Index(index) => format!("[{index}]"),
    });
    steps.collect::<String>().trim_start_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::event::{AppProperty, D2cMessage};
    use crate::routing::Routing;
    use crate::time::UnixMs;

    fn explain(condition: &str) -> Value {
        let route = Route {
            name: "r".into(),
            source: MessageSource::Telemetry,
            condition: condition.into(),
            endpoints: vec!["events".into()],
            enabled: true,
        };
        let routing = Routing { routes: vec![route], ..Routing::default() };
        let properties = vec![AppProperty { name: "level".into(), value: Some("high".into()) }];
        let message = D2cMessage { properties, body: "{\"t\":5}".into(), ..D2cMessage::default() };
        let view = MessageView::new(&message, None, UnixMs(0), None);
        let table = RoutingTable::compile(&routing, "hub").unwrap();
        json!(table.explain(MessageSource::Telemetry, &view))
    }

    #[test]
    fn each_part_of_a_condition_has_its_result() {
        let routes = explain("level = 'é AND x' or (level = 'high' AND true) AND $body.t > 1");
        let parts = routes[0]["parts"].as_array().unwrap().iter();
        let found: Vec<_> =
            parts.map(|part| json!([part["operator"], part["text"], part["result"]])).collect();
        let expected = json!([
            ["", "level = 'é AND x'", false],
            ["OR", "(level = 'high' AND true)", true],
            ["AND", "$body.t > 1", null],
        ]);
        assert_eq!(json!(found), expected);
        assert_eq!(routes[0]["parts"][0]["values"], json!({"level": "\"high\""}));
        assert!(routes[0]["parts"][2]["hint"].is_string(), "the message has no content type");
    }

    #[test]
    fn the_fallback_route_matches_only_if_no_other_does() {
        for (condition, expected) in [("", [true, false]), ("level = 'low'", [false, true])] {
            let routes = explain(condition);
            assert_eq!([0, 1].map(|index| routes[index]["matches"] == true), expected);
        }
    }
}
