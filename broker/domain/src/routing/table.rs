//! Compiled routing documents.

use super::condition;
use super::endpoint::Endpoint;
use super::route::{BUILT_IN, Routing};
use super::view::MessageView;
use crate::error::{HubError, refuse};
use crate::event::{D2cMessage, MessageSource};
use crate::query::{Condition, Datum, Dialect, Expression, Step};
use crate::time::UnixMs;

/// An endpoint to which a message is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Destination {
    /// The built-in endpoint, `events`.
    BuiltIn,
    /// The endpoint at this index of [`RoutingTable::endpoints`].
    Endpoint(usize),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Destinations(u16);

impl Destinations {
    fn bit(destination: Destination) -> u16 {
        match destination {
            Destination::BuiltIn => 1,
            // At most 15 endpoints, see `ROUTING_ENDPOINTS_MAX`.
            Destination::Endpoint(index) => 2 << index,
        }
    }

    fn of<'a>(routes: impl Iterator<Item = &'a CompiledRoute>) -> Self {
        Self(routes.fold(0, |bits, route| bits | route.destinations.0))
    }

    fn add(&mut self, destination: Destination) {
        self.0 |= Self::bit(destination);
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn contains(self, destination: Destination) -> bool {
        self.0 & Self::bit(destination) != 0
    }

    /// All endpoints in the set, the built-in one first.
    pub fn iter(self) -> impl Iterator<Item = Destination> {
        let endpoints = (0..15).map(Destination::Endpoint);
        std::iter::once(Destination::BuiltIn).chain(endpoints).filter(move |d| self.contains(*d))
    }
}

/// A compiled routing document. The default is the table for [`Routing::default`].
#[derive(Clone, Debug, Default)]
pub struct RoutingTable {
    routing: Routing,
    /// The enabled routes.
    routes: Vec<CompiledRoute>,
    enrichments: Vec<CompiledEnrichment>,
    /// For each [`MessageSource`]: whether conditions or enrichments for messages of this source use twins.
    needs_twin: [bool; MessageSource::ALL.len()],
}

#[derive(Clone, Debug)]
struct CompiledRoute {
    /// The index in the document.
    index: usize,
    source: MessageSource,
    /// `None` matches all messages.
    condition: Option<Condition>,
    destinations: Destinations,
}

#[derive(Clone, Debug)]
struct CompiledEnrichment {
    key: String,
    value: CompiledValue,
    destinations: Destinations,
}

#[derive(Clone, Debug)]
enum CompiledValue {
    Text(String),
    /// A path in the twin, and the text to use if the path does not exist.
    Twin(Vec<Step>, String),
}

impl RoutingTable {
    /// Checks a document and parses its conditions, including those of disabled routes. `hub_name` is the value of
    /// `$iothubname`. Errors contain the name of the route, endpoint or enrichment.
    pub fn compile(routing: &Routing, hub_name: &str) -> Result<Self, HubError> {
        routing.check()?;
        let mut table = Self { routing: routing.clone(), ..Self::default() };
        for (index, route) in routing.routes.iter().enumerate() {
            let what = format!("route {:?}", route.name);
            let compiled = CompiledRoute {
                index,
                source: route.source,
                condition: condition::parse(&what, &route.condition)?,
                destinations: table.find_destinations(&what, &route.endpoints)?,
            };
            if route.enabled {
                table.routes.push(compiled);
            }
        }
        for enrichment in &routing.enrichments {
            let what = format!("enrichment {:?}", enrichment.key);
            table.enrichments.push(CompiledEnrichment {
                key: enrichment.key.clone(),
                value: read_value(&what, &enrichment.value, hub_name)?,
                destinations: table.find_destinations(&what, &enrichment.endpoints)?,
            });
        }
        for source in MessageSource::ALL {
            table.needs_twin[source as usize] = table.reads_twins(source);
        }
        Ok(table)
    }

    pub fn routing(&self) -> &Routing {
        &self.routing
    }

    pub fn endpoints(&self) -> &[Endpoint] {
        &self.routing.endpoints
    }

    pub fn name(&self, destination: Destination) -> &str {
        match destination {
            Destination::BuiltIn => BUILT_IN,
            Destination::Endpoint(index) => {
                self.routing.endpoints.get(index).map_or("", |endpoint| &endpoint.name)
            }
        }
    }

    /// Whether all device messages go unchanged to the built-in endpoint, and all other events are not stored. If so,
    /// the table does not have to be evaluated for each message.
    pub fn is_default(&self) -> bool {
        self.routing.fallback.enabled && self.routes.is_empty() && self.enrichments.is_empty()
    }

    /// Whether messages of this source can go to any endpoint. If not, the hub does not have to create its events.
    pub fn is_routed(&self, source: MessageSource) -> bool {
        !self.reachable(source).is_empty()
    }

    /// Whether the twin of the sender is needed for messages of this source.
    pub fn needs_twin(&self, source: MessageSource) -> bool {
        self.needs_twin[source as usize]
    }

    /// The endpoints of a message: those of all matching routes. A device message that matches no route goes to the
    /// built-in endpoint if the fallback route is enabled.
    pub fn destinations(&self, source: MessageSource, message: &MessageView<'_>) -> Destinations {
        let mut destinations = Destinations::of(self.routes_of(source, message));
        if destinations.is_empty() && self.falls_back(source) {
            destinations.add(Destination::BuiltIn);
        }
        destinations
    }

    /// Whether a route selects the message for some sender.
    pub fn may_route(&self, source: MessageSource, message: &D2cMessage, now: UnixMs) -> bool {
        const OF_SENDER: [&str; 6] = [
            "$twin",
            "$connectionDeviceId",
            "$connectionModuleId",
            "$connectionDeviceGenerationId",
            "$connectionAuthMethod",
            "$dt-dataschema",
        ];
        let view = MessageView::new(message, None, now, None);
        self.routes.iter().filter(|route| route.source == source).any(|route| {
            route.condition.as_ref().is_none_or(|condition| {
                condition.is_met(&view)
                    || OF_SENDER.iter().any(|name| condition.expression().reads(name))
            })
        })
    }

    /// The matching routes, as indexes of [`Routing::routes`]. The fallback route is not included.
    pub fn matches(
        &self,
        source: MessageSource,
        message: &MessageView<'_>,
    ) -> impl Iterator<Item = usize> {
        self.routes_of(source, message).map(|route| route.index)
    }

    /// The enrichments for an endpoint. They do not count towards the size limit of a message.
    pub fn enrich(
        &self,
        destination: Destination,
        message: &MessageView<'_>,
    ) -> Vec<(String, String)> {
        let enrichments = self.enrichments.iter().filter(|e| e.destinations.contains(destination));
        enrichments
            .map(|enrichment| (enrichment.key.clone(), enrichment.value.of(message)))
            .collect()
    }

    fn routes_of(
        &self,
        source: MessageSource,
        message: &MessageView<'_>,
    ) -> impl Iterator<Item = &CompiledRoute> {
        self.routes.iter().filter(move |route| {
            route.source == source
                && route.condition.as_ref().is_none_or(|condition| condition.is_met(message))
        })
    }

    fn falls_back(&self, source: MessageSource) -> bool {
        source == MessageSource::Telemetry && self.routing.fallback.enabled
    }

    /// All endpoints that messages of a source can reach.
    fn reachable(&self, source: MessageSource) -> Destinations {
        let mut reachable =
            Destinations::of(self.routes.iter().filter(|route| route.source == source));
        if self.falls_back(source) {
            reachable.add(Destination::BuiltIn);
        }
        reachable
    }

    fn reads_twins(&self, source: MessageSource) -> bool {
        let reachable = self.reachable(source);
        let enriched = self.enrichments.iter().any(|enrichment| {
            matches!(enrichment.value, CompiledValue::Twin(..))
                && enrichment.destinations.0 & reachable.0 != 0
        });
        enriched
            || self.routes.iter().any(|route| {
                let condition = route.condition.as_ref();
                route.source == source && condition.is_some_and(|c| c.expression().reads("$twin"))
            })
    }

    fn find_destinations(&self, what: &str, names: &[String]) -> Result<Destinations, HubError> {
        let mut destinations = Destinations::default();
        for name in names {
            let index = self.routing.find_endpoint(what, name)?;
            destinations.add(index.map_or(Destination::BuiltIn, Destination::Endpoint));
        }
        Ok(destinations)
    }
}

impl CompiledValue {
    fn of(&self, message: &MessageView<'_>) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Twin(path, literal) => match message.twin(path) {
                Some(Datum::Text(text)) => text.into_owned(),
                Some(
                    value @ (Datum::Null | Datum::Bool(_) | Datum::Number(_) | Datum::Composite(_)),
                ) => value.into_value().to_string(),
                None => literal.clone(),
            },
        }
    }
}

fn read_value(what: &str, value: &str, hub_name: &str) -> Result<CompiledValue, HubError> {
    if value.eq_ignore_ascii_case("$iothubname") {
        return Ok(CompiledValue::Text(hub_name.to_owned()));
    }
    let is_twin = value.get(..6).is_some_and(|begin| begin.eq_ignore_ascii_case("$twin."));
    if !is_twin {
        return Ok(CompiledValue::Text(value.to_owned()));
    }
    let path = match Condition::parse(value, Dialect::Routing) {
        Ok(condition) => match condition.expression() {
            Expression::Path(path) => path.steps.get(1..).unwrap_or_default().to_vec(),
            _ => return refuse(format!("{what}: value {value:?} must be a path")),
        },
        Err(error) => return refuse(format!("{what}: value: {error}")),
    };
    let is_valid = match path.as_slice() {
        [first, second, ..] if first.is_name("properties") => {
            second.is_name("desired") || second.is_name("reported")
        }
        [first, ..] => first.is_name("tags"),
        [] => false,
    };
    if !is_valid {
        return refuse(format!(
            "{what}: the path must start with $twin.tags, $twin.properties.desired or $twin.properties.reported"
        ));
    }
    Ok(CompiledValue::Twin(path, value.to_owned()))
}
