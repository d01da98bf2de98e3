//! `ironhub route list|show|set|create|delete|test`: manages message routes.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_client::RoutingList;
use ironhub_domain::routing::{RouteView, RoutingView};
use serde_json::{Value, json};

use super::confirmation::{Confirmation, hub};
use super::connection::ConnectionArgs;
use super::output::{print_json, println};
use super::resource::{ListArgs, Listing, check_replacement, report_deletion};
use super::{CommandError, c2d, hint};

const EXAMPLES: &str = "\
Send alarms to a separate event log, and all other messages to the built-in endpoint:
  ironhub endpoint create event-log alarms
  ironhub route create alarms --condition \"level = 'high'\" --endpoint alarms
  ironhub route create '$fallback'

Test which routes a message matches:
  ironhub route test --property level=high";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum RouteCommand {
    /// List routes
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show a route, or the whole routing document, as JSON
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Replace the whole routing document from a file
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    /// Create a route
    #[command(after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// Delete a route
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
    /// Test which routes a message matches
    #[command(after_help = TEST_EXAMPLES)]
    Test(Box<TestArgs>),
}

const LIST_EXAMPLES: &str = "\
Print a table or JSON. In a pipe, columns are separated by tabs and there is no heading:
  ironhub route list
  ironhub route list --json
  ironhub route list | cut -f1";

const SHOW_EXAMPLES: &str = "\
Show one route, or the whole routing document (secrets are masked):
  ironhub route show alarms
  ironhub route show > routing.json";

const SET_EXAMPLES: &str = "\
Edit the whole routing document; masked secrets remain unchanged:
  ironhub route show > routing.json
  ironhub route set routing.json

With the file name -, the command reads standard input.";

const CREATE_EXAMPLES: &str = "\
Send all telemetry to the built-in endpoint and another one:
  ironhub route create copy --endpoint events --endpoint archive

Select messages by property, JSON body or twin:
  ironhub route create hot --condition '$body.temperature > 30 AND $twin.tags.floor = 2' --endpoint hot

Route twin change events:
  ironhub route create twins --source TwinChangeEvents --endpoint events

Enable the fallback route, which sends all unmatched telemetry to the built-in endpoint:
  ironhub route create '$fallback'";

const DELETE_EXAMPLES: &str = "\
Delete a route. Its messages then use the fallback route, if that is enabled:
  ironhub route delete alarms

The command succeeds if the route does not exist, so scripts can repeat it.";

const TEST_EXAMPLES: &str = "\
Test the routes of the hub, or a new condition:
  ironhub route test --property level=high --body '{\"t\":31}' --system contentType=application/json
  ironhub route test --condition \"level = 'high'\" --property level=low";

/// Message sources, with their names in the REST API.
const SOURCES: [&str; 6] = [
    "DeviceMessages",
    "TwinChangeEvents",
    "DeviceLifecycleEvents",
    "DeviceConnectionStateEvents",
    "DeviceJobLifecycleEvents",
    "MqttBrokerMessages",
];

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Route name [default: the whole routing document]
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: Option<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct SetArgs {
    /// JSON file with a routing document; - reads standard input
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Print the new routing document as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Route name: letters, digits, - . _
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Message source
    #[arg(long, value_name = "SOURCE", value_parser = SOURCES, ignore_case = true, default_value = SOURCES[0])]
    pub source: String,
    /// Condition that messages must match
    #[arg(long, value_name = "CONDITION", default_value = "true")]
    pub condition: String,
    /// Endpoint; can be repeated
    #[arg(long = "endpoint", value_name = "NAME", default_value = "events")]
    pub endpoints: Vec<String>,
    /// Create the route disabled
    #[arg(long)]
    pub disabled: bool,
    /// Replace a route with this name
    #[arg(long)]
    pub replace: bool,
    /// Print the route as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Route name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct TestArgs {
    /// Source of the test message
    #[arg(long, value_name = "SOURCE", value_parser = SOURCES, ignore_case = true, default_value = SOURCES[0])]
    pub source: String,
    /// Body of the test message
    #[arg(long, value_name = "TEXT")]
    pub body: Option<String>,
    /// Application property; can be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = c2d::parse_property)]
    pub properties: Vec<(String, String)>,
    /// System property (contentType, messageId …); can be repeated
    #[arg(long = "system", value_name = "NAME=VALUE", value_parser = c2d::parse_property)]
    pub system: Vec<(String, String)>,
    /// Twin of the sender, as a JSON object with tags and properties
    #[arg(long, value_name = "JSON", value_parser = parse_object)]
    pub twin: Option<Value>,
    /// Test this condition instead of the hub's routes
    #[arg(long, value_name = "CONDITION")]
    pub condition: Option<String>,
    /// Print the response as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const LISTING: Listing<RouteView> = Listing {
    heading: &["NAME", "STATUS", "SOURCE", "ENDPOINTS", "CONDITION"],
    row,
    empty_hint: None,
};

pub async fn run(command: &RouteCommand) -> Result<(), CommandError> {
    match command {
        RouteCommand::List(args) => list(args).await,
        RouteCommand::Show(args) => show(args).await,
        RouteCommand::Set(args) => set(args).await,
        RouteCommand::Create(args) => create(args).await,
        RouteCommand::Delete(args) => {
            let rest = args.connection.rest()?;
            args.confirmation.ask(hub::end_route(&rest, &args.name)).await?;
            let existed = rest.delete_routing_part(RoutingList::Routes, &args.name).await?;
            report_deletion(&args.name, existed);
            Ok(())
        }
        RouteCommand::Test(args) => test(args).await,
    }
}

async fn list(args: &ListArgs) -> Result<(), CommandError> {
    let mut routing = args.connection.rest()?.routing().await?;
    routing.routes.push(routing.fallback_route);
    LISTING.print(&routing.routes, args.json)
}

fn row(route: &RouteView) -> Vec<String> {
    let RouteView { name, source, condition, endpoint_names, is_enabled } = route.clone();
    let status = if is_enabled { "enabled" } else { "disabled" };
    vec![name, status.into(), source, endpoint_names.join(","), condition]
}

async fn show(args: &ShowArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    match &args.name {
        Some(name) => print_json(&rest.route(name).await?),
        None => print_json(&rest.routing_json().await?),
    }
}

async fn set(args: &SetArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let document = read_document(&args.file).map_err(|reason| {
        CommandError::Usage(format!("cannot use {}: {reason}", args.file.display()))
    })?;
    args.confirmation.ask(hub::replace_routing(&rest, &document)).await?;
    let stored = rest.put_routing(&document).await?;
    if args.json {
        return print_json(&stored);
    }
    eprintln!("stored {} routes", stored.routes.len());
    Ok(())
}

fn read_document(file: &Path) -> Result<Value, String> {
    let mut bytes = Vec::new();
    let read = if file.as_os_str() == "-" {
        std::io::stdin().read_to_end(&mut bytes)
    } else {
        std::fs::File::open(file).and_then(|mut file| file.read_to_end(&mut bytes))
    };
    read.map_err(|error| error.to_string())?;
    serde_json::from_slice(&bytes).map_err(|error| format!("invalid JSON: {error}"))
}

async fn create(args: &CreateArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    // The fallback route always exists.
    let is_fallback = args.name.eq_ignore_ascii_case("$fallback");
    let may_replace = args.replace || is_fallback;
    let found = rest.route(&args.name).await;
    let before = found.as_ref().ok().cloned();
    check_replacement(&args.name, found, may_replace)?;
    let route = RouteView {
        name: args.name.clone(),
        source: args.source.clone(),
        condition: args.condition.clone(),
        endpoint_names: args.endpoints.clone(),
        is_enabled: !args.disabled,
    };
    if before.is_some_and(|before| before != route) {
        args.confirmation.ask(hub::end_route(&rest, &args.name)).await?;
    }
    let fed_events = feeds_events(&rest.routing().await?);
    let route = rest.put_route(&route).await?;
    if fed_events
        && !is_fallback
        && rest.routing().await.is_ok_and(|routing| !feeds_events(&routing))
    {
        eprintln!(
            "note: route {} selects all telemetry, so the event log events gets none of it from the fallback route, \
             and its readers miss these messages. To keep them, repeat the command with --endpoint events --replace.",
            args.name
        );
    }
    if args.json {
        return print_json(&route);
    }
    eprintln!("saved {}", args.name);
    hint(
        "Telemetry that matches no route goes to the built-in endpoint only if the fallback route is enabled.",
    );
    Ok(())
}

/// Whether the built-in event log gets the telemetry that no condition selects. True without the fallback route, because
/// no route then takes anything from it.
fn feeds_events(routing: &RoutingView) -> bool {
    let selects_all = |route: &&RouteView| {
        let condition = route.condition.trim();
        route.is_enabled
            && route.source.eq_ignore_ascii_case(SOURCES[0])
            && (condition.is_empty() || condition.eq_ignore_ascii_case("true"))
    };
    let routes = Vec::from_iter(routing.routes.iter().filter(selects_all));
    let mut endpoints = routes.iter().flat_map(|route| &route.endpoint_names);
    !routing.fallback_route.is_enabled
        || routes.is_empty()
        || endpoints.any(|name| name.eq_ignore_ascii_case("events"))
}

async fn test(args: &TestArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    if args.condition.is_none() {
        let response = rest.test_routes(&test_request(args)).await?;
        if args.json {
            return print_json(&response);
        }
        return response.routes.iter().try_for_each(|route| println(&route.properties.name));
    }
    let response = rest.test_route(&test_request(args)).await?;
    if args.json {
        return print_json(&response);
    }
    if let Some(error) = response.details.compilation_errors.first() {
        let place =
            format!("line {}, column {}", error.location.start.line, error.location.start.column);
        return Err(CommandError::Refused(format!("{place}: {}", error.message)));
    }
    println(&response.result)
}

/// Returns the request body of a test.
fn test_request(args: &TestArgs) -> Value {
    let mut request = json!({
        "routingSource": args.source,
        "message": {
            "body": args.body.as_deref().unwrap_or_default(),
            "appProperties": Value::from_iter(args.properties.clone()),
            "systemProperties": Value::from_iter(args.system.clone()),
        },
        "twin": args.twin.clone().unwrap_or_else(|| json!({})),
    });
    if let Some(condition) = &args.condition {
        request["route"] = json!({
            "name": "tried", "source": args.source, "condition": condition,
            "endpointNames": ["events"], "isEnabled": true,
        });
    }
    request
}

fn parse_object(text: &str) -> Result<Value, String> {
    match serde_json::from_str(text) {
        Ok(value @ Value::Object(_)) => Ok(value),
        Ok(_) => Err("must be a JSON object".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
