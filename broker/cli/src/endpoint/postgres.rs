//! `ironhub endpoint create postgres`.

use clap::Args;
use ironhub_client::RestClient;
use ironhub_domain::routing::{Endpoint, RouteView};
use serde_json::{Value, json};

use super::EndpointOptions;
use crate::output::escape;
use crate::{CommandError, hint};

pub(super) const EXAMPLES: &str = "\
Create the table, and route all telemetry to it:
  ironhub endpoint create postgres db --url postgres://iot:PASSWORD@db.example.test/iot --table telemetry --create-table --route

Use a database without TLS on the machine of the hub, which must run with --outbound-allow 127.0.0.1:
  ironhub endpoint create postgres db --url 'postgres://iot@127.0.0.1/iot?sslmode=disable' --table telemetry --password-stdin

Each message becomes exactly one row. List those that the database has refused, and send them again:
  ironhub endpoint dead-letters db
  ironhub endpoint redeliver db";

#[derive(Clone, Debug, Args)]
pub struct PostgresArgs {
    /// URL of the database: postgres://USER:PASSWORD@HOST:PORT/DATABASE; without TLS, add ?sslmode=disable
    #[arg(long, value_name = "URL")]
    pub url: String,
    /// Table: NAME or SCHEMA.NAME
    #[arg(long, value_name = "TABLE")]
    pub table: String,
    #[command(flatten)]
    pub settings: PostgresSettings,
    /// Also create a route of the same name for all telemetry
    #[arg(long)]
    pub route: bool,
    /// Endpoint for the messages that the database refuses [default: a new event log, NAME-dead-letters]
    #[arg(long, value_name = "NAME")]
    pub dead_letters: Option<String>,
    #[command(flatten)]
    pub new: EndpointOptions,
}

/// The options that new and existing endpoints share.
#[derive(Clone, Debug, Args)]
pub struct PostgresSettings {
    /// Read the password of the database from the first line of standard input
    #[arg(long)]
    pub password_stdin: bool,
    /// Create the table if it is missing
    #[arg(long)]
    pub create_table: bool,
    /// Column for the body: auto stores JSON as jsonb and all else as bytes [default: auto]
    #[arg(long, value_name = "FORMAT", value_parser = ["auto", "bytes"])]
    pub body_format: Option<String>,
}

impl PostgresSettings {
    /// Options that are not given become null.
    pub(super) fn add_to(&self, body: &mut Value) -> Result<(), CommandError> {
        if self.password_stdin {
            let line = std::io::stdin().lines().next().and_then(Result::ok);
            body["password"] = line
                .ok_or_else(|| CommandError::Usage("standard input has no password".into()))?
                .into();
        }
        body["createTable"] = json!(self.create_table.then_some(true));
        body["bodyFormat"] = json!(self.body_format);
        Ok(())
    }
}

impl PostgresArgs {
    pub(super) fn to_json(&self) -> Result<Value, CommandError> {
        let mut body = json!({ "type": "postgresTable", "url": self.url, "table": self.table, "deadLetterEndpointName": self.dead_letters });
        self.settings.add_to(&mut body).map(|()| body)
    }

    /// Routes messages to the saved endpoint, and tests it, which creates its table. The database need not run yet.
    pub(super) async fn set_up(
        &self,
        rest: &RestClient,
        Endpoint { name, kind }: &Endpoint,
    ) -> Result<(), CommandError> {
        if self.route {
            create_route(rest, name).await?;
        }
        match rest.test_endpoint(name, &json!({})).await?.error {
            Some(error) => {
                eprintln!(
                    "warning: the hub cannot write to the table, so messages wait: {}",
                    escape(&error)
                );
                hint(&format!(
                    "Correct it with `ironhub endpoint update {name}`, and check it with `ironhub endpoint test {name}`."
                ));
            }
            None => eprintln!(
                "the hub can write to {}; refused messages go to {}",
                self.table,
                kind.dead_letters().unwrap_or_default()
            ),
        }
        Ok(())
    }
}

async fn create_route(rest: &RestClient, name: &str) -> Result<(), CommandError> {
    let routing = rest.routing().await?;
    if routing.routes.iter().any(|route| route.name.eq_ignore_ascii_case(name)) {
        eprintln!("the route {name} exists, and stays as it is");
        return Ok(());
    }
    let fallback = routing.fallback_route;
    let mut endpoint_names = vec![name.to_owned()];
    // No message reaches the fallback route any more, and its readers must not lose theirs.
    endpoint_names.extend(fallback.endpoint_names.iter().filter(|_| fallback.is_enabled).cloned());
    let route = rest
        .put_route(&RouteView { name: name.into(), endpoint_names, is_enabled: true, ..fallback })
        .await?;
    eprintln!("the route {name} sends all telemetry to {}", route.endpoint_names.join(" and "));
    Ok(())
}
