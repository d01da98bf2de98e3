//! `ironhub key list|renew|switch|end|devices`: renews the keys of the hub while it runs.

use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;

use super::connection::ConnectionArgs;
use super::output::{print_json, println, text};
use super::{CommandError, hint, table};

const EXAMPLES: &str = "\
Renew the join token. New nodes can use the old one until you end it:
  ironhub key renew join-token
  ironhub key end join-token

Renew the certificate authority that devices trust:
  ironhub key renew hub-ca      # DIR/ca.pem contains the old and the new one
                                # now copy ca.pem to all devices and programs
  ironhub key switch hub-ca     # the server certificate comes from the new one
  ironhub key devices           # devices that have not returned since then
  ironhub key end hub-ca

`ironhub policy renew-key` renews the keys of shared access policies. docs/KEYS.md explains each
step.";

/// Options of `key`. All commands need a policy with all permissions, such as iothubowner.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct KeyArgs {
    #[command(subcommand)]
    pub command: KeyCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum KeyCommand {
    /// List all keys of the hub with their ages, and old keys that are still valid
    List(ListArgs),
    /// Create a new key; the old one stays valid
    Renew(StepArgs),
    /// Let the new hub-ca sign the server certificate
    #[command(after_help = SWITCH_NOTES)]
    Switch(SwitchArgs),
    /// End the old key
    #[command(after_help = END_NOTES)]
    End(EndArgs),
    /// List devices that have not connected since `ironhub key switch`
    #[command(after_help = DEVICES_NOTES)]
    Devices(ListArgs),
}

const SWITCH_NOTES: &str = "\
Clients that trust only the old hub-ca can no longer connect. Connections stay open. If too many
devices do not return, let the old one sign again, and give these devices the new ca.pem:
  ironhub key switch hub-ca --back";

const END_NOTES: &str = "\
Anyone who has only the old key is refused from then on. This cannot be reversed.

The command refuses to end a node-ca while a node is down, because the node could not return. With
--force, the node must join again with an empty data directory and the current join token. Before
`ironhub key switch`, --force removes the new hub-ca instead, which cancels the renewal.";

const DEVICES_NOTES: &str = "\
Such a device may trust only the old hub-ca, may still have a connection from before the switch, or
may be switched off. The list begins anew when another node takes over, and shrinks as devices
connect. Devices with MQTT without TLS do not verify certificates.";

/// Keys with an old and a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Key {
    /// Admits new nodes
    JoinToken,
    /// Signs the certificates with which nodes recognize each other
    NodeCa,
    /// Signs the server certificates that clients verify
    HubCa,
    /// Signs access to the hub's own storage
    Storage,
}

/// Keys with a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SwitchedKey {
    /// Signs the server certificates that clients verify
    HubCa,
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct StepArgs {
    /// Key to renew
    #[arg(value_name = "KEY", value_enum)]
    pub key: Key,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Clone, Debug, Args)]
pub struct SwitchArgs {
    /// Key to switch
    #[arg(value_name = "KEY", value_enum)]
    pub key: SwitchedKey,
    /// Let the old hub-ca sign the server certificate again
    #[arg(long)]
    pub back: bool,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Clone, Debug, Args)]
pub struct EndArgs {
    /// Key whose old version ends
    #[arg(value_name = "KEY", value_enum)]
    pub key: Key,
    /// End it even if a node does not know the new one
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub list: ListArgs,
}

pub async fn run(args: &KeyArgs) -> Result<(), CommandError> {
    match &args.command {
        KeyCommand::List(args) => show(&args.connection.rest()?.keys().await?, args.json),
        KeyCommand::Renew(args) => change(args.key, "renew", &args.list).await,
        KeyCommand::Switch(args) => {
            let step = if args.back { "switch-back" } else { "switch" };
            change(Key::HubCa, step, &args.list).await
        }
        KeyCommand::End(args) => {
            change(args.key, if args.force { "force-end" } else { "end" }, &args.list).await
        }
        KeyCommand::Devices(args) => devices(args).await,
    }
}

async fn change(key: Key, step: &str, args: &ListArgs) -> Result<(), CommandError> {
    let name = match key {
        Key::JoinToken => "join-token",
        Key::NodeCa => "node-ca",
        Key::HubCa => "hub-ca",
        Key::Storage => "storage",
    };
    let keys = args.connection.rest()?.change_key(name, step).await?;
    if step == "renew" {
        hint(match key {
            Key::JoinToken => "The new token is in DIR/join-token of every node.",
            Key::NodeCa => "The nodes use the new authority from now on.",
            Key::HubCa => {
                "Copy DIR/ca.pem to all devices and programs, then run `ironhub key switch hub-ca`."
            }
            Key::Storage => "The new connection strings are in DIR/hub.env of every node.",
        });
    }
    show(&keys, args.json)
}

fn show(keys: &Value, json: bool) -> Result<(), CommandError> {
    if json {
        return print_json(keys);
    }
    let rows = keys["keys"].as_array().into_iter().flatten().map(row);
    table::print(&["KEY", "CREATED", "OLD KEY", "STATE"], rows)
}

fn row(key: &Value) -> Vec<String> {
    let old = &key["old"];
    let nodes: Vec<String> =
        old["nodes"].as_array().into_iter().flatten().map(Value::to_string).collect();
    let refusals = key["refusals"].as_object().map_or(0, serde_json::Map::len);
    let state = if old.is_null() {
        String::new()
    } else if key["switched"] == false {
        "both trusted, the old one signs".into()
    } else if refusals > 0 {
        format!("the new one signs; clients at {refusals} addresses refuse it")
    } else if key["switched"] == true {
        "the new one signs".into()
    } else if !nodes.is_empty() {
        format!("node {} needs the old one", nodes.join(", "))
    } else if old["lastUsed"].is_string() {
        format!("old key used {}", text(&old["lastUsed"]))
    } else {
        "both valid".into()
    };
    vec![text(&key["name"]), text(&key["created"]), text(&old["created"]), state]
}

async fn devices(args: &ListArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let keys = rest.keys().await?;
    if !keys["keys"].as_array().into_iter().flatten().any(|key| key["switched"] == true) {
        let why = "the hub can tell only after `ironhub key switch hub-ca` which devices accept the new one";
        return Err(CommandError::Refused(why.into()));
    }
    let mut all = Vec::new();
    let mut continuation = None;
    loop {
        let (page, next) = rest.unverified_devices(continuation.as_deref()).await?;
        if args.json {
            all.extend(page);
        } else {
            for device in &page {
                let columns = ["deviceId", "connectionState", "lastActivityTime"];
                println(&columns.map(|name| text(&device[name])).join("\t"))?;
            }
        }
        continuation = next;
        if continuation.is_none() {
            break;
        }
    }
    if args.json { print_json(&Value::Array(all)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_state_says_who_needs_the_old_key() {
        let old = json!({ "created": "2026-01-01T00:00:00.000Z" });
        for (key, expected) in [
            (json!({ "old": null }), ""),
            (json!({ "old": old }), "both valid"),
            (json!({ "old": { "nodes": [] } }), "both valid"),
            (json!({ "old": { "nodes": [2, 3] } }), "node 2, 3 needs the old one"),
            (json!({ "old": old, "switched": false }), "both trusted, the old one signs"),
            (json!({ "old": old, "switched": true, "refusals": {} }), "the new one signs"),
            (
                json!({ "old": old, "switched": true, "refusals": { "10.0.0.9": 7 } }),
                "the new one signs; clients at 1 addresses refuse it",
            ),
        ] {
            assert_eq!(row(&key)[3], expected, "{key}");
        }
    }
}
